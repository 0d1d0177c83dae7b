//! Draws the chain that a run begins with.

use axolotl_common::{Height, Origin};
use axolotl_tests::{Dice, files::HIGH_ORIGIN};

/// Who starts the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Launcher {
    /// `axolotl up`.
    Up,
    /// The operator, as on several machines. Each seat has an owner.
    Owners,
    /// The operator, with the join token.
    Token,
    /// The operator. New validators have `HISTORY_BLOCKS`, and an observer keeps every block.
    MixedRetention,
}

/// The settings of a continuous backup.
#[derive(Clone, Copy, Debug)]
pub(super) struct Archiving {
    every_seconds: u64,
    keep: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Deployment {
    pub(super) launcher: Launcher,
    pub(super) validators: usize,
    pub(super) origin: Origin,
    /// Whether the chain is founded without an oldest release, which its past then raises.
    pub(super) raises_oldest_release: bool,
    /// Whether the owners have replaced the founder's registry.
    pub(super) has_appointed_registry: bool,
    /// Whether the operator replaces the join token after each restart of the chain.
    pub(super) rotates_token: bool,
    pub(super) archiving: Option<Archiving>,
    pub(super) has_follower: bool,
    /// Whether the chain was once restored from its state alone.
    pub(super) lacks_first_blocks: bool,
    /// Whether nodes mostly backfill one block a second, which stands for a long history.
    pub(super) is_throttled: bool,
}

impl Deployment {
    pub(super) fn draw(dice: &mut Dice) -> Self {
        let launcher = dice.weighted(&[
            (Launcher::Up, 9),
            (Launcher::Owners, 4),
            (Launcher::Token, 2),
            (Launcher::MixedRetention, 1),
        ]);
        let is_managed = launcher == Launcher::Up;

        // One validator costs least, and no peer hides what a command has lost.
        let validators = match launcher {
            Launcher::Up => dice.weighted(&[(1, 10), (2, 1), (4, 1)]),
            Launcher::Owners | Launcher::Token => dice.weighted(&[(1, 4), (2, 1)]),
            Launcher::MixedRetention => 1,
        };
        let archiving = Archiving {
            every_seconds: dice.pick(&[6, 6, 15, 3_600]),
            keep: dice.pick(&[1, 2, 7]),
        };
        let has_archive = dice.below(6) < if is_managed { 4 } else { 3 };
        let has_owners = launcher == Launcher::Owners;

        Self {
            launcher,
            validators,
            origin: Origin::at(Height(dice.pick(&[0, 0, 1_000, HIGH_ORIGIN]))),
            raises_oldest_release: dice.one_in(4),
            has_appointed_registry: has_owners && dice.one_in(2),
            rotates_token: !has_owners && dice.one_in(2),
            archiving: has_archive.then_some(archiving),
            has_follower: is_managed && dice.one_in(3),
            lacks_first_blocks: is_managed && dice.one_in(3),
            is_throttled: !dice.one_in(4),
        }
    }

    /// Returns one validator of `axolotl up`, without a continuous backup.
    pub(super) fn simplest() -> Self {
        Self {
            launcher: Launcher::Up,
            validators: 1,
            origin: Origin::default(),
            raises_oldest_release: false,
            has_appointed_registry: false,
            rotates_token: false,
            archiving: None,
            has_follower: false,
            lacks_first_blocks: false,
            is_throttled: false,
        }
    }

    /// Returns the number of each seat's owner.
    pub(super) fn seat_owners(&self) -> Vec<Option<usize>> {
        let has_owners = self.launcher == Launcher::Owners;
        Vec::from_iter((1..=self.validators).map(|owner| has_owners.then_some(owner)))
    }

    pub(super) fn unthrottled(self) -> Self {
        Self {
            is_throttled: false,
            ..self
        }
    }

    pub(super) fn without_archive(self) -> Self {
        Self {
            archiving: None,
            ..self
        }
    }

    /// Returns the variables of the continuous backup. They last for one start only.
    pub(super) fn backup_variables(&self) -> String {
        let archive = self.archiving.map(
            |Archiving {
                 every_seconds,
                 keep,
             }| {
                format!(
                    " BACKUP_URL={} BACKUP_EVERY={every_seconds}s BACKUP_KEEP={keep} \
                     WITHOUT=old-history",
                    super::world::ARCHIVE
                )
            },
        );
        // A check that always fails for a missing backup would satisfy the oracle for no reason.
        let archive = archive.unwrap_or_else(|| " WITHOUT=backup,old-history".to_owned());
        format!("BACKUP_PASSWORD_FILE=pass{archive}")
    }

    /// Draws the variable that limits the backfill of one start.
    pub(super) fn draw_backfill(&self, dice: &mut Dice) -> &'static str {
        if self.is_throttled && !dice.one_in(5) {
            "BACKFILL_RATE=1"
        } else {
            FAST_BACKFILL
        }
    }
}

/// As on a chain with a long history, new nodes copy the state and then backfill, and states expire.
pub(super) const NODE_SETTINGS: &str = "SYNC=snapshot STATE_HISTORY=128";

/// A restore saves the chain's settings, so a limit is lifted by a higher one.
pub(super) const FAST_BACKFILL: &str = "BACKFILL_RATE=10000";
