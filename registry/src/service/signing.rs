//! Signs outgoing messages with the operator's program, if the authority key is not in this
//! process.
//!
//! The core makes its decision first, under the lock, and the lock is never held while the program
//! runs. So a slow or failing program only delays signed messages, which `/status` shows.
//! Heartbeats, restarts of nodes and everything else continue.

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

/// The maximum number of directives that are signed at once. Each takes a process, and more would
/// only compete for the CPUs. Epoch records are exempt from this limit.
pub(super) const MAX_CONCURRENT_SIGNATURES: usize = 4;
/// Pause before the program is asked again after a fault.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl Registry {
    /// Asks the program once. Returns `None` when it does not sign, which `/status` shows.
    async fn signature(
        &self,
        command: &SigningCommand,
        message: &[u8],
    ) -> Result<Option<Signature>, ServiceError> {
        let result = tokio::select! {
            biased;
            () = self.shutdown_token().cancelled() => return Err(ServiceError::Ending),
            result = command.sign(message) => result,
        };

        // Report only changes between working and failing, not every attempt.
        let is_failing = result.is_err();
        let was_failing = self
            .0
            .unlocked
            .is_signing_failing
            .swap(is_failing, Ordering::Relaxed);
        if was_failing != is_failing {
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
    async fn pause_before_retry(&self) -> Result<(), ServiceError> {
        tokio::select! {
            biased;
            () = self.shutdown_token().cancelled() => Err(ServiceError::Ending),
            () = sleep(RETRY_INTERVAL) => Ok(()),
        }
    }

    /// Signs directives with the operator's program, if there is one. Retries until all are signed,
    /// and fails only when the registry ends.
    pub(super) async fn sign_directives(
        &self,
        directives: &mut [SignedDirective],
    ) -> Result<(), ServiceError> {
        let outside = &self.0.unlocked;
        let Some(command) = &outside.signing_command else {
            return Ok(());
        };
        for directive in directives {
            let signable = directive.signable();
            let recipient = directive.recipient_key;
            directive.signature = loop {
                // Look up the form (whole message or short form) for each attempt, because a
                // program that refused one form may accept the other.
                let form =
                    self.run(move |owned, _| Ok(owned.core.signing().directive_form(&recipient)));
                let message = signable.clone().bytes(form.await?);

                let permit = outside.signing_permits.acquire().await;
                let signature = self.signature(command, &message).await?;
                drop(permit);

                match signature {
                    Some(signature) => break signature,
                    None => self.pause_before_retry().await?,
                }
            };
        }
        Ok(())
    }

    /// Adds the authority's signature to the answer to a registration, if that answer refuses the
    /// process or contains a hold (an order not to vote). If signing fails, a refused process is
    /// still refused, but asks again instead of exiting.
    pub(super) async fn sign_refusal_or_hold(
        &self,
        answer: Result<RegisterResponse, ServiceError>,
        key: PublicKey,
        process: ProcessId,
    ) -> Result<RegisterResponse, ServiceError> {
        let Some(command) = &self.0.unlocked.signing_command else {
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
        let Some(command) = &self.0.unlocked.signing_command else {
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

    /// Signs each epoch record that awaits a signature, until the registry ends.
    pub async fn sign_records(self, command: SigningCommand) {
        let mut changed = self.streams_changed();
        loop {
            changed.borrow_and_update();
            if self.sign_record(&command).await.is_err() {
                return;
            }
            tokio::select! {
                biased;
                () = self.shutdown_token().cancelled() => return,
                changed = changed.changed() => if changed.is_err() { return },
                () = sleep(RETRY_INTERVAL) => {}
            }
        }
    }

    /// Signs the epoch record that awaits a signature, if there is one.
    async fn sign_record(&self, command: &SigningCommand) -> Result<(), ServiceError> {
        let unsigned = self.run(|owned, outside| {
            Ok(owned
                .core
                .signing()
                .unsigned_record(outside.clocks().monotonic_now))
        });
        let Some((number, message)) = unsigned.await? else {
            return Ok(());
        };
        match self.signature(command, &message).await? {
            Some(signature) => {
                self.input(move |core, at| core.signing().add_signature(at, number, signature))
                    .await
            }
            None => self.pause_before_retry().await,
        }
    }
}
