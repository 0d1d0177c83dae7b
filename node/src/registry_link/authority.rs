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

use super::RegistryCallError;

/// The authority that this node obeys: the one with the highest generation that the node has seen,
/// in a directive or in an epoch record of its chain. Clones share the mandate.
#[derive(Clone, Debug)]
pub struct ObeyedAuthority {
    chain: ChainRef,
    genesis_authorities: GenesisAuthorities,
    /// The authority under which the node last accepted a directive.
    last_obeyed_authority: watch::Sender<LastObeyedAuthority>,
    /// The chain's head, which shows the authority of the epoch records. A node that missed the
    /// directives, or joined later, learns of the authority there. The chain stores it durably.
    chain_head: Option<watch::Receiver<Arc<Head>>>,
}

impl ObeyedAuthority {
    /// Returns the authority of a chain for a node that has accepted `mandate`, or `None` if the
    /// genesis names no authority.
    pub fn of(genesis: &GenesisDocument, mandate: LastObeyedAuthority) -> Option<Self> {
        let authorities = genesis.axolotl().authorities();
        Self::new(genesis.chain(), authorities, mandate)
    }

    /// Does the same as [`Self::of`], given only the relevant parts of the genesis.
    pub fn new(
        chain: ChainRef,
        authorities: GenesisAuthorities,
        mandate: LastObeyedAuthority,
    ) -> Option<Self> {
        authorities.first_authority_key?;
        Some(Self {
            chain,
            genesis_authorities: authorities,
            last_obeyed_authority: watch::Sender::new(mandate),
            chain_head: None,
        })
    }

    /// Follows the chain's head, to also reject authorities that the epoch records have replaced.
    pub fn following(self, heads: watch::Receiver<Arc<Head>>) -> Self {
        Self {
            chain_head: Some(heads),
            ..self
        }
    }

    /// Returns the chain.
    pub fn chain(&self) -> &ChainRef {
        &self.chain
    }

    fn head(&self) -> Option<Arc<Head>> {
        Some(Arc::clone(&self.chain_head.as_ref()?.borrow()))
    }

    /// Returns the lowest generation that this node obeys.
    pub fn generation(&self) -> u64 {
        let mandate = *self.last_obeyed_authority.borrow();
        let Some(head) = self.head() else {
            return mandate.authority_generation;
        };

        let certified_epoch = head
            .certificate
            .as_ref()
            .map(|certificate| certificate.epoch);
        mandate
            .lowest_obeyed_generation(&head.next_block_validators, certified_epoch)
            .max(head.highest_authority_generation)
    }

    /// Subscribes to the mandate: the authority under which the node last accepted a directive.
    pub fn watch(&self) -> watch::Receiver<LastObeyedAuthority> {
        self.last_obeyed_authority.subscribe()
    }

    /// Rejects authorities of a lower generation for as long as `mandate` holds. The caller must
    /// make the mandate durable first.
    pub fn accept(&self, mandate: LastObeyedAuthority) {
        self.last_obeyed_authority.send_replace(mandate);
    }

    /// Returns the authority that `appointment` names, or the genesis authority if there is no
    /// appointment. Returns `None` if this node does not obey that authority.
    pub fn appointed(&self, appointment: Option<&Appointment>) -> Option<Authority> {
        Some(self.appointed_with_mandate(appointment)?.0)
    }

    /// Returns the same authority as [`Self::appointed`], together with its mandate.
    pub(super) fn appointed_with_mandate(
        &self,
        appointment: Option<&Appointment>,
    ) -> Option<(Authority, LastObeyedAuthority)> {
        // Anybody can add approvals to an appointment, and each would cost a signature check.
        if appointment.is_some_and(Appointment::is_padded) {
            return None;
        }

        let head = self.head();
        let owners = head
            .as_ref()
            .and_then(|head| head.next_block_validators.ownership());
        let authority =
            self.genesis_authorities
                .appointed_authority(&self.chain, owners, appointment)?;

        let permanent_mandate = LastObeyedAuthority {
            authority_generation: authority.generation,
            appointment_not_yet_on_chain: None,
        };
        let mandate = head.map_or(permanent_mandate, |head| {
            LastObeyedAuthority::of(authority, &head.next_block_validators)
        });
        (authority.generation >= self.generation()).then_some((authority, mandate))
    }

    /// Returns the authority of a directive, if it was appointed by owners whose epoch record this
    /// node has not synced yet. Such an authority may only name peers to sync from, because that
    /// record may never have become final.
    pub(super) fn appointed_by_unsynced_owners(
        &self,
        directive: &SignedDirective,
    ) -> Option<Authority> {
        let head = self
            .head()
            .filter(|_| matches!(directive.directive, Directive::Peers { .. }))?;
        let appointment = directive
            .signer_appointment
            .as_deref()
            .filter(|appointment| !appointment.is_padded())?;

        let authority = follow_owners(
            &self.chain,
            &self.genesis_authorities,
            &head.next_block_validators,
            &directive.owner_change_records,
        )
        .into_iter()
        .find_map(|owners| {
            self.genesis_authorities.appointed_authority(
                &self.chain,
                Some(owners),
                Some(appointment),
            )
        })?;
        (authority.generation >= head.highest_authority_generation).then_some(authority)
    }

    /// Waits until a new epoch, or its first block, makes this node obey the authority that
    /// `appointment` names.
    pub(super) async fn wait_until_obeyed(&self, appointment: Option<&Appointment>) {
        let mut heads = self.chain_head.clone();
        let mut last_checked = None;
        while let Some(heads) = &mut heads {
            let epoch = heads.borrow_and_update().next_block_validators.epoch();
            let epoch_and_generation = (epoch, self.generation());

            // Verifying an appointment costs signature checks, so do not repeat it for every block.
            let has_changed =
                last_checked.replace(epoch_and_generation) != Some(epoch_and_generation);
            if has_changed && self.appointed(appointment).is_some() {
                return;
            }

            if heads.changed().await.is_err() {
                break;
            }
        }

        // Without further heads, the answer cannot change.
        std::future::pending::<()>().await;
    }

    /// Returns whether the authority is forbidden to stop `node`. That is so for a validator on a
    /// chain with offline keys or owners.
    pub(super) fn cannot_stop(&self, node: &PublicKey) -> bool {
        self.chain_head.as_ref().is_some_and(|heads| {
            !self
                .genesis_authorities
                .may_stop(node, &heads.borrow().next_block_validators)
        })
    }

    /// Returns whether the authority has signed `hold`, an order not to vote, for the process that
    /// registers with `request`.
    pub(super) fn has_signed_hold(
        &self,
        caller: PublicKey,
        request: &RegisterRequest,
        hold: &SignedStopOrNoVoteOrder,
    ) -> bool {
        let signed_bytes = hold_sign_bytes(self.chain.id.0, &caller, &request.random_run_id);
        self.appointed(hold.signer_appointment.as_deref())
            .is_some_and(|authority| authority.key.verify(&signed_bytes, &hold.signature))
    }

    /// Returns whether `error` is the authority's signed refusal of the process that registers with
    /// `request`.
    pub(super) fn has_signed_refusal(
        &self,
        caller: PublicKey,
        request: &RegisterRequest,
        error: &RegistryCallError,
    ) -> bool {
        let RegistryCallError::Refused(problem) = error else {
            return false;
        };
        let problem: &Problem = problem;

        let stop_order = problem.signed_stop_order.as_deref();
        let authority =
            self.appointed(stop_order.and_then(|order| order.signer_appointment.as_deref()));
        authority.is_some_and(|authority| {
            problem.refuses_process(
                &authority.key,
                self.chain.id.0,
                &caller,
                &request.random_run_id,
            )
        })
    }
}
