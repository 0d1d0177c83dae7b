//! A node's statement when a quorum is lost, and the decision whether it seals.

use std::time::Duration;

use axolotl_common::{
    ChainRef, Epoch, KeyPair, SignedRecord,
    membership::leaves_room,
    recovery::{Ballot, Misplaced, Promises, Sight, SignedStatement, Statement, Veto, Void, veto},
    registry_api::{Notice, SealPreview},
};

use super::{
    input::Situation,
    outcome::{DirectiveError, Unfitness},
};
use crate::{amnesia::LossSign, driver::Driver, effect::Effect, mutant};

/// Why the log of this node, or its volume, keeps it from voting.
pub(crate) fn unfitness(driver: &Driver) -> Option<Unfitness> {
    if driver.is_old_copy() {
        return Some(Unfitness::OldCopy);
    }
    if driver.is_unfit() {
        let lost = driver.lost_seal().map(Unfitness::LostSeal);
        return lost.or(driver.amnesia().votes.map(|votes| match votes.sign {
            LossSign::ShortLog | LossSign::Hole => Unfitness::DamagedLog,
            LossSign::Vote => Unfitness::LostVote,
        }));
    }
    driver.other_volume().map(Unfitness::OtherVolume)
}

/// What genesis and heartbeats contribute to the veto at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SealVeto {
    /// Length of the veto.
    pub(crate) limit: Duration,
    /// Time since the last heartbeats of a quorum that may vote.
    pub(crate) contact: Option<Duration>,
}

/// The state on which the rules of a seal depend.
pub(super) struct Survivor<'a> {
    pub(super) driver: &'a mut Driver,
    pub(super) situation: &'a Situation,
    pub(super) chain: &'a ChainRef,
    pub(super) identity: &'a KeyPair,
    pub(super) carries: fn(&[u8]) -> Option<SignedRecord>,
    pub(super) seal_veto: SealVeto,
}

impl Survivor<'_> {
    fn unfitness(&self) -> Option<Unfitness> {
        let volume = self.situation.unfit.clone();
        volume.or_else(|| unfitness(self.driver))
    }

    /// Checks that a directive about `epoch` under this ballot may be obeyed, and that the node knows everything that
    /// it promised.
    pub(super) fn may_obey(
        &self,
        promises: &Promises,
        ballot: &Ballot,
        epoch: Epoch,
    ) -> Result<(), DirectiveError> {
        promises.check(ballot)?;
        let in_force = self.situation.validators.epoch();
        if in_force > epoch {
            return Err(DirectiveError::Superseded { in_force, epoch });
        }
        // A seal is for good, and the record that follows it needs a higher number.
        if !leaves_room(epoch, in_force) && !mutant!(SealJumps) {
            let number = Epoch(epoch.0.saturating_add(1));
            return Err(Misplaced::from(Void::Jump { number, in_force }).into());
        }
        if self.situation.data_lost && !mutant!(LostDataSeals) {
            return Err(DirectiveError::DataLost);
        }
        match self.unfitness() {
            Some(why) => Err(DirectiveError::Unfit(why)),
            None => Ok(()),
        }
    }

    /// Returns the statement that the node would make, and whether the node would seal. Nothing is promised.
    pub(super) fn survey(
        &self,
        ballot: Ballot,
        epoch: Epoch,
    ) -> Result<SealPreview, DirectiveError> {
        let veto = self.veto().filter(|_| self.driver.sealed() < Some(epoch));
        Ok(SealPreview {
            statement: self.statement(ballot, epoch)?,
            veto: veto.map(|why| Notice::new(why.code(), why)),
        })
    }

    /// Checks that nothing prevents a seal: the chain is not alive as far as the node sees, and the node can state its
    /// lock.
    pub(super) fn may_seal(&self, ballot: Ballot, epoch: Epoch) -> Result<(), DirectiveError> {
        if self.driver.sealed() < Some(epoch) {
            if let Some(why) = self.veto() {
                return Err(why.into());
            }
            // A node that cannot state its lock must keep its vote.
            self.statement(ballot, epoch)?;
        }
        Ok(())
    }

    /// Seals, if the node is not sealed yet, and returns the statement. The promise must be durable before, and
    /// [`Self::may_seal`] checked.
    pub(super) fn seal(
        &mut self,
        ballot: Ballot,
        epoch: Epoch,
        forced: bool,
        out: &mut Vec<Effect>,
    ) -> Result<SignedStatement, DirectiveError> {
        if self.driver.sealed() < Some(epoch) {
            tracing::warn!(%epoch, %ballot, forced, "sealing: this node no longer votes up to this epoch; the recovery continues without its vote");
            out.extend(self.driver.seal(epoch));
            if self.driver.sealed() < Some(epoch) {
                return Err(DirectiveError::Stopping);
            }
        }
        let statement = self.statement(ballot, epoch)?;
        Ok(statement.sign(self.chain, self.identity))
    }

    fn statement(&self, ballot: Ballot, epoch: Epoch) -> Result<Statement, DirectiveError> {
        let sealed = self.driver.sealed();
        let epoch = sealed.map_or(epoch, |sealed| sealed.max(epoch));
        let head = self.situation.head.clone();
        let carries = |block: &[u8]| Some((self.carries)(block)?.record.number);
        let stated = self.driver.statement(epoch, ballot, head, carries);
        stated.map_err(DirectiveError::LostLock)
    }

    /// Returns why this node does not seal now.
    fn veto(&self) -> Option<Veto> {
        if mutant!(VetoIgnored) {
            return None;
        }
        let (seen, set) = (self.situation, &self.situation.validators);
        let may_vote = |sealed: Option<Epoch>, unfit: bool| !unfit && sealed < Some(set.epoch());
        let others = seen
            .peers
            .iter()
            .filter(|peer| set.contains(&peer.key) && may_vote(peer.sealed, peer.unfit));
        let own = set.contains(&self.identity.public())
            && may_vote(self.driver.sealed(), self.unfitness().is_some());
        veto(&Sight {
            running: seen.running,
            decided: seen.decided,
            contact: self.seal_veto.contact,
            limit: self.seal_veto.limit,
            unsealed: others.count() + usize::from(own),
            quorum: set.quorum(),
        })
    }
}
