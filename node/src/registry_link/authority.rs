//! The authority that this node obeys.

use std::sync::Arc;

use axolotl_chain::Head;
use axolotl_common::{
    Appointment, Authority, ChainRef, GenesisAuthorities, LastObeyedAuthority, PublicKey,
    genesis::GenesisDocument,
    membership::follow_owners,
    registry_api::{
        Directive, Problem, RegisterRequest, SignedDirective, SignedStopOrNoVoteOrder,
        hold_sign_bytes,
    },
};
use tokio::sync::watch;

use super::CallError;

/// The authority that this node obeys: that of the highest generation that it has met, in a directive or in a record
/// of its chain. Clones share the mandate.
#[derive(Clone, Debug)]
pub struct ObeyedAuthority {
    chain: ChainRef,
    authorities: GenesisAuthorities,
    /// Of the directives.
    mandate: watch::Sender<LastObeyedAuthority>,
    /// Of the records: a node that missed the directives, or joined later, meets the authority there. The chain keeps it
    /// durably.
    heads: Option<watch::Receiver<Arc<Head>>>,
}

impl ObeyedAuthority {
    /// Returns the authority of a chain for a node that has accepted this mandate; `None` when the genesis names none.
    pub fn of(genesis: &GenesisDocument, mandate: LastObeyedAuthority) -> Option<Self> {
        let authorities = genesis.axolotl().authorities();
        Self::new(genesis.chain(), authorities, mandate)
    }

    /// See [`Self::of`].
    pub fn new(
        chain: ChainRef,
        authorities: GenesisAuthorities,
        mandate: LastObeyedAuthority,
    ) -> Option<Self> {
        authorities.first_authority_key?;
        Some(Self {
            chain,
            authorities,
            mandate: watch::Sender::new(mandate),
            heads: None,
        })
    }

    /// Obeys no authority either that the records of the chain show to be replaced.
    pub fn following(self, heads: watch::Receiver<Arc<Head>>) -> Self {
        let heads = Some(heads);
        Self { heads, ..self }
    }

    /// Returns the chain.
    pub fn chain(&self) -> &ChainRef {
        &self.chain
    }

    fn head(&self) -> Option<Arc<Head>> {
        Some(Arc::clone(&self.heads.as_ref()?.borrow()))
    }

    /// Returns the lowest generation that this node obeys.
    pub fn generation(&self) -> u64 {
        let mandate = *self.mandate.borrow();
        self.head().map_or(mandate.authority_generation, |head| {
            let certified = head
                .certificate
                .as_ref()
                .map(|certificate| certificate.epoch);
            mandate
                .lowest_obeyed_generation(&head.validators, certified)
                .max(head.authority_generation)
        })
    }

    /// Returns the mandate of the directives as it changes.
    pub fn watch(&self) -> watch::Receiver<LastObeyedAuthority> {
        self.mandate.subscribe()
    }

    /// Obeys no authority of a lower generation while this mandate holds. It must be durable before.
    pub fn accept(&self, mandate: LastObeyedAuthority) {
        self.mandate.send_replace(mandate);
    }

    /// Returns the authority that an appointment names, or that of the genesis without one; `None` when this node does
    /// not obey it.
    pub fn appointed(&self, appointment: Option<&Appointment>) -> Option<Authority> {
        Some(self.mandated(appointment)?.0)
    }

    /// As [`Self::appointed`], with the authority's mandate.
    pub(super) fn mandated(
        &self,
        appointment: Option<&Appointment>,
    ) -> Option<(Authority, LastObeyedAuthority)> {
        if appointment.is_some_and(Appointment::is_padded) {
            return None;
        }
        let head = self.head();
        let owners = head.as_ref().and_then(|head| head.validators.ownership());
        let authority = self
            .authorities
            .appointed_authority(&self.chain, owners, appointment)?;
        let permanent = LastObeyedAuthority {
            authority_generation: authority.generation,
            appointment_not_yet_on_chain: None,
        };
        let mandate = head.map_or(permanent, |head| {
            LastObeyedAuthority::of(authority, &head.validators)
        });
        (authority.generation >= self.generation()).then_some((authority, mandate))
    }

    /// Returns the authority of a directive, if owners whom this node has yet to sync appointed it. It may name peers to sync from,
    /// and nothing else: those owners' record may never have become final.
    pub(super) fn appointed_ahead(&self, directive: &SignedDirective) -> Option<Authority> {
        let head = self
            .head()
            .filter(|_| matches!(directive.directive, Directive::Peers { .. }))?;
        let appointment = directive
            .appointment
            .as_deref()
            .filter(|appointment| !appointment.is_padded())?;
        let mut owners = follow_owners(
            &self.chain,
            &self.authorities,
            &head.validators,
            &directive.owner_change_records,
        )
        .into_iter();
        let authority = owners.find_map(|owners| {
            self.authorities
                .appointed_authority(&self.chain, Some(owners), Some(appointment))
        })?;
        (authority.generation >= head.authority_generation).then_some(authority)
    }

    /// Waits until a new epoch, or its first block, makes this node obey an authority.
    pub(super) async fn comes_to_obey(&self, appointment: Option<&Appointment>) {
        let (mut heads, mut judged) = (self.heads.clone(), None);
        while let Some(heads) = &mut heads {
            let epoch = heads.borrow_and_update().validators.epoch();
            let standing = (epoch, self.generation());
            if judged.replace(standing) != Some(standing) && self.appointed(appointment).is_some() {
                return;
            }
            if heads.changed().await.is_err() {
                break;
            }
        }
        std::future::pending::<()>().await;
    }

    /// Returns whether the offline keys protect this node from the authority: it is a validator, and the genesis names some.
    pub(super) fn cannot_stop(&self, node: &PublicKey) -> bool {
        let heads = self.heads.as_ref();
        heads.is_some_and(|heads| !self.authorities.may_stop(node, &heads.borrow().validators))
    }

    /// Returns whether the authority has signed this hold of the process that registers with `request`.
    pub(super) fn holds(
        &self,
        caller: PublicKey,
        request: &RegisterRequest,
        hold: &SignedStopOrNoVoteOrder,
    ) -> bool {
        let notice = hold_sign_bytes(self.chain.id.0, &caller, &request.process_id);
        self.appointed(hold.appointment.as_deref())
            .is_some_and(|authority| authority.key.verify(&notice, &hold.signature))
    }

    /// Returns whether `error` is the authority's signed refusal of the process that registers with `request`.
    pub(super) fn refuses(
        &self,
        caller: PublicKey,
        request: &RegisterRequest,
        error: &CallError,
    ) -> bool {
        let CallError::Refused(problem) = error else {
            return false;
        };
        let problem: &Problem = problem;
        let proof = problem.signed_stop_order.as_deref();
        let authority = self.appointed(proof.and_then(|proof| proof.appointment.as_deref()));
        authority.is_some_and(|authority| {
            problem.refuses_process(
                &authority.key,
                self.chain.id.0,
                &caller,
                &request.process_id,
            )
        })
    }
}
