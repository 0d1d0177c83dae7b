//! What leaves the registry is signed by the operator's program where the authority key lies elsewhere.
//!
//! The core has decided before, under the lock; nothing here holds it while the program runs. So a slow or failing program delays
//! what is sent, and `/status` says so; heartbeats, restarts of nodes and everything else go on.

use std::{sync::atomic::Ordering, time::Duration};

use axolotl_common::{
    ProcessId, PublicKey, Signature,
    registry_api::{
        Notice, RegisterResponse, SignedDirective, SignedStopOrNoVoteOrder, hold_sign_bytes,
        refusal_sign_bytes,
    },
};
use axolotl_registry_core::CallError;
use tokio::time::sleep;

use super::{Registry, ServiceError};
use crate::signing::SigningCommand;

/// Most directives that are signed at once: each takes a process, and more would have to wait for the processors. Records wait for
/// none of them.
pub(super) const SIGNATURES_AT_ONCE: usize = 4;
/// Pause before the program is asked again after a fault.
const RETRY: Duration = Duration::from_secs(1);

impl Registry {
    /// Asks the program once. Returns `None` when it does not sign, which `/status` shows.
    async fn signature(
        &self,
        command: &SigningCommand,
        message: &[u8],
    ) -> Result<Option<Signature>, ServiceError> {
        let result = tokio::select! {
            biased;
            () = self.ending().cancelled() => return Err(ServiceError::Ending),
            result = command.sign(message) => result,
        };
        let fails = &self.0.outside.signing_fails;
        if fails.swap(result.is_err(), Ordering::Relaxed) != result.is_err() {
            let fault = result.as_ref().err();
            match fault {
                Some(fault) => tracing::warn!("cannot sign for the authority: {fault}"),
                None => tracing::info!("authority signing works again"),
            }
            let notice = fault.map(Notice::from);
            self.run(move |owned, _| {
                owned.core.signing().set_fault(notice);
                Ok(())
            })
            .await?;
        }
        Ok(result.ok())
    }

    /// Waits before the program is asked again.
    async fn pause(&self) -> Result<(), ServiceError> {
        tokio::select! {
            biased;
            () = self.ending().cancelled() => Err(ServiceError::Ending),
            () = sleep(RETRY) => Ok(()),
        }
    }

    /// Has directives signed, where the core could not. Fails only when the registry ends.
    pub(super) async fn sign_directives(
        &self,
        directives: &mut [SignedDirective],
    ) -> Result<(), ServiceError> {
        let outside = &self.0.outside;
        let Some(command) = &outside.signing else {
            return Ok(());
        };
        for directive in directives {
            let (signable, to) = (directive.signable(), directive.recipient_key);
            directive.signature = loop {
                // Asked again after each refusal, which a change of the form may end.
                let form = self.run(move |owned, _| Ok(owned.core.signing().directive_form(&to)));
                let message = signable.clone().bytes(form.await?);
                let place = outside.signing_places.acquire().await;
                let signature = self.signature(command, &message).await?;
                drop(place);
                match signature {
                    Some(signature) => break signature,
                    None => self.pause().await?,
                }
            };
        }
        Ok(())
    }

    /// Adds the authority's signature to the refusal of a process. Without one the process is refused as well, but does not end:
    /// it asks again. A hold gets its signature here too.
    pub(super) async fn with_proof(
        &self,
        answer: Result<RegisterResponse, ServiceError>,
        key: PublicKey,
        process: ProcessId,
    ) -> Result<RegisterResponse, ServiceError> {
        let Some(command) = &self.0.outside.signing else {
            return answer;
        };
        match answer {
            Err(ServiceError::Call(CallError::OtherProcess { refusal, mut proof })) => {
                let notice = refusal_sign_bytes(self.chain_id_to_sign().await?, &key, &process);
                let Some(signature) = self.signature(command, &notice).await? else {
                    return Err(CallError::from(refusal).into());
                };
                proof.signature = signature;
                Err(CallError::OtherProcess { refusal, proof }.into())
            }
            Ok(mut response) => {
                if let Some(hold) = &mut response.order_not_to_vote {
                    self.sign_hold(hold, key, process).await?;
                }
                Ok(response)
            }
            other => other,
        }
    }

    /// Adds the authority's signature to a hold, where the core could not sign it.
    pub(super) async fn sign_hold(
        &self,
        hold: &mut SignedStopOrNoVoteOrder,
        key: PublicKey,
        process: ProcessId,
    ) -> Result<(), ServiceError> {
        let Some(command) = &self.0.outside.signing else {
            return Ok(());
        };

        let notice = hold_sign_bytes(self.chain_id_to_sign().await?, &key, &process);
        if let Some(signature) = self.signature(command, &notice).await? {
            hold.signature = signature;
        }
        Ok(())
    }

    async fn chain_id_to_sign(&self) -> Result<u64, ServiceError> {
        self.run(|owned, _| Ok(owned.core.signing().chain_id()))
            .await
    }

    /// Has each record signed that waits for it, until the registry ends.
    pub async fn sign_records(self, command: SigningCommand) {
        let mut changed = self.streams_changed();
        loop {
            changed.borrow_and_update();
            if self.sign_record(&command).await.is_err() {
                return;
            }
            tokio::select! {
                biased;
                () = self.ending().cancelled() => return,
                changed = changed.changed() => if changed.is_err() { return },
                () = sleep(RETRY) => {}
            }
        }
    }

    /// Has the record signed that waits for it, if there is one.
    async fn sign_record(&self, command: &SigningCommand) -> Result<(), ServiceError> {
        let unsigned =
            self.run(|owned, outside| Ok(owned.core.signing().unsigned_record(outside.at().now)));
        let Some((number, message)) = unsigned.await? else {
            return Ok(());
        };
        match self.signature(command, &message).await? {
            Some(signature) => {
                self.input(move |core, at| core.signing().add_signature(at, number, signature))
                    .await
            }
            None => self.pause().await,
        }
    }
}
