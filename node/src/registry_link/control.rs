//! Receives the registry's directives on the control stream, which the node opens and keeps open.
//!
//! A directive is valid if the authority signed it for this node on this chain, and its number is
//! above that of the last directive. The number must not be far above: otherwise a thief of the
//! authority key could sign the largest number, and no directive could ever follow.
//!
//! The number is made durable before the directive is passed on. A directive is thus executed once
//! or, after a crash in between, not at all. The registry sends the current state again on every
//! new stream.
//!
//! The node reports its last number when it opens a stream, and the registry continues above that
//! number. Otherwise the node would ignore the directives of a registry that was restored from a
//! copy, or that adopted the chain.

use std::{io, time::Duration};

use axolotl_common::{
    LastObeyedAuthority, PublicKey, json,
    recovery::MAX_COUNTER_STEP,
    registry_api::{MAX_OWNER_CHANGES_BYTES, MAX_PEERS_DIRECTIVE_BYTES, SignedDirective},
};
use borsh::{BorshDeserialize, BorshSerialize};
use futures::{StreamExt, TryStreamExt};
use tokio::{io::AsyncRead, sync::mpsc};
use tokio_util::{
    codec::{FramedRead, LinesCodec, LinesCodecError},
    io::StreamReader,
    sync::CancellationToken,
};

use super::{Backoff, ObeyedAuthority, RegistryCallError, RegistryClient};

/// A stream without any data for this long, keep-alives included, is closed.
pub const STREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// The size limit of a line. It leaves room for a directive with every peer of a large network.
const MAX_LINE_BYTES: usize = 4 << 20;
const _: () = assert!(MAX_PEERS_DIRECTIVE_BYTES + 4 * MAX_OWNER_CHANGES_BYTES < MAX_LINE_BYTES);

/// Why a directive is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DirectiveFault {
    /// The directive cannot be decoded.
    #[error("it is malformed: {detail}")]
    Unreadable {
        /// Error of the decoder.
        detail: String,
    },
    /// The directive is addressed to another node.
    #[error("it is for {0}")]
    Addressee(PublicKey),
    /// The directive's authority is not appointed, or has been replaced.
    #[error(
        "its authority is replaced, or not appointed by the owners and offline keys that this node knows; it obeys generation {obeyed}"
    )]
    Replaced {
        /// Generation of the authority that this node obeys.
        obeyed: u64,
    },
    /// The directive belongs to another chain.
    #[error("it belongs to chain {0}")]
    Chain(u64),
    /// The authority did not sign the directive.
    #[error("the authority did not sign it")]
    Signature,
    /// The directive's number is not above that of the last accepted directive.
    #[error("its number {got} is not above {last}")]
    Number {
        /// The number of the refused directive.
        got: u64,
        /// The number of the last accepted directive.
        last: u64,
    },
    /// The directive's number jumps so far ahead that it could use up the remaining numbers.
    #[error("its number {got} is more than {MAX_COUNTER_STEP} above {last}")]
    Jump {
        /// The number of the refused directive.
        got: u64,
        /// The number of the last accepted directive.
        last: u64,
    },
}

impl From<serde_json::Error> for DirectiveFault {
    fn from(error: serde_json::Error) -> Self {
        Self::Unreadable {
            detail: error.to_string(),
        }
    }
}

/// What a node keeps of the last directive that it accepted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct LastDirective {
    /// The directive's sequence number.
    pub sequence_number: u64,
    /// The authority that signed the directive. The node obeys no lower generation after it.
    pub signing_authority: LastObeyedAuthority,
}

/// The node's data for checking a directive.
#[derive(Clone, Debug)]
pub struct DirectiveContext {
    /// This node's key, to which a directive must be addressed.
    pub own_key: PublicKey,
    /// The authority that this node obeys.
    pub authority: ObeyedAuthority,
    pub last_accepted_directive_number: u64,
}

impl DirectiveContext {
    /// Checks a directive's origin and number. Returns what the node must store about it.
    ///
    /// # Errors
    /// When the directive must not be executed.
    pub fn check(&self, directive: &SignedDirective) -> Result<LastDirective, DirectiveFault> {
        let mandate = self.check_origin(directive)?;

        let got = directive.sequence_number;
        let last = self.last_accepted_directive_number;
        if got <= last {
            return Err(DirectiveFault::Number { got, last });
        }
        if got - last > MAX_COUNTER_STEP {
            return Err(DirectiveFault::Jump { got, last });
        }

        Ok(LastDirective {
            sequence_number: got,
            signing_authority: mandate,
        })
    }

    /// Checks that the authority of this chain issued the directive for this node, regardless of
    /// its number. Returns the mandate to keep.
    ///
    /// # Errors
    /// When the directive is for another node or chain, or no obeyed authority signed it.
    pub fn check_origin(
        &self,
        directive: &SignedDirective,
    ) -> Result<LastObeyedAuthority, DirectiveFault> {
        if directive.recipient_key != self.own_key {
            return Err(DirectiveFault::Addressee(directive.recipient_key));
        }
        if self.authority.chain().id.0 != directive.chain_id {
            return Err(DirectiveFault::Chain(directive.chain_id));
        }

        let obeyed = self.authority.generation();

        // An authority appointed by owners that this node has not synced yet may only name peers,
        // so the node keeps its current mandate.
        let authority_of_unsynced_owners = || {
            let authority = self.authority.appointed_by_unsynced_owners(directive)?;
            let current_mandate = *self.authority.watch().borrow();
            Some((authority, current_mandate))
        };
        let (authority, mandate) = self
            .authority
            .appointed_with_mandate(directive.signer_appointment.as_deref())
            .or_else(authority_of_unsynced_owners)
            .ok_or(DirectiveFault::Replaced { obeyed })?;

        if directive.verify(&authority.key) {
            Ok(mandate)
        } else {
            Err(DirectiveFault::Signature)
        }
    }
}

/// Why the task that reads the control stream failed.
#[derive(Debug, thiserror::Error)]
pub enum ControlStreamError {
    /// A directive's number could not be made durable, which is fatal.
    #[error("the number of a directive could not be stored: {0}")]
    Store(#[from] io::Error),
}

/// Keeps the control stream open until `shutdown`, and passes valid directives to `directives`.
///
/// `persist` makes a directive's number and generation durable before the directive is passed on.
/// The function also returns when `directives` is closed.
///
/// # Errors
/// Only when `persist` fails: that is fatal.
pub async fn run(
    client: RegistryClient,
    mut context: DirectiveContext,
    mut persist: impl FnMut(LastDirective) -> io::Result<()> + Send,
    directives: mpsc::Sender<SignedDirective>,
    shutdown: CancellationToken,
) -> Result<(), ControlStreamError> {
    let mut backoff = Backoff::of(&client);
    loop {
        let outcome = tokio::select! {
            biased;
            () = shutdown.cancelled() => return Ok(()),
            outcome = read_stream(&client, &mut context, &mut persist, &directives, &mut backoff) => {
                outcome?
            }
        };
        match outcome {
            ControlStreamOutcome::ReceiverClosed => return Ok(()),
            ControlStreamOutcome::ReopenAtOnce => continue,
            ControlStreamOutcome::StreamEnded(why) => {
                tracing::debug!(%why, "control stream closed, opened again");
            }
        }

        tokio::select! {
            biased;
            () = shutdown.cancelled() => return Ok(()),
            () = tokio::time::sleep(backoff.next_delay()) => {}
        }
    }
}

/// Why [`read_stream`] returned.
enum ControlStreamOutcome {
    /// The stream ended or could not be opened. The next attempt follows a back-off.
    StreamEnded(ControlStreamEnd),
    /// Other calls have reached another replica, or the node has started to obey this registry and
    /// needs its directives again.
    ReopenAtOnce,
    /// The receiver of the directives was dropped.
    ReceiverClosed,
}

/// Why a control stream is over.
#[derive(Debug, thiserror::Error)]
enum ControlStreamEnd {
    #[error(transparent)]
    Call(#[from] RegistryCallError),
    #[error("idle timeout")]
    Silent,
    #[error("the registry closed it")]
    Closed,
    /// The connection broke, or a line is longer than [`MAX_LINE_BYTES`].
    #[error(transparent)]
    Unreadable(#[from] LinesCodecError),
}

/// Opens one control stream, and passes its valid directives on until there is a reason to stop.
async fn read_stream(
    client: &RegistryClient,
    context: &mut DirectiveContext,
    persist: &mut (impl FnMut(LastDirective) -> io::Result<()> + Send),
    directives: &mpsc::Sender<SignedDirective>,
    backoff: &mut Backoff,
) -> Result<ControlStreamOutcome, ControlStreamError> {
    let (url, response) = match client
        .open_control(context.last_accepted_directive_number)
        .await
    {
        Ok(opened) => opened,
        // The registration logs why the node is unknown. A warning for each attempt would bury that.
        Err(error @ RegistryCallError::Refused(_)) if !error.unknown_node() => {
            tracing::warn!(%error, "no control stream; retrying");
            return Ok(ControlStreamOutcome::StreamEnded(error.into()));
        }
        Err(error) => return Ok(ControlStreamOutcome::StreamEnded(error.into())),
    };
    let bytes = response.bytes_stream().map_err(io::Error::other);
    let mut lines = lines(StreamReader::new(bytes));

    // The last directive that was refused because of its authority. A node that is behind cannot
    // verify a new authority yet, and reopens the stream once it can.
    let mut refused_directive: Option<SignedDirective> = None;
    loop {
        let appointment = refused_directive
            .as_ref()
            .and_then(|directive| directive.signer_appointment.as_deref());
        let next = tokio::select! {
            biased;
            next = tokio::time::timeout(STREAM_IDLE_TIMEOUT, lines.next()) => next,
            () = client.switched_from(&url) => return Ok(ControlStreamOutcome::ReopenAtOnce),
            () = context.authority.wait_until_obeyed(appointment), if refused_directive.is_some() => {
                return Ok(ControlStreamOutcome::ReopenAtOnce);
            }
        };
        let line = match next {
            Err(_) => return Ok(ControlStreamOutcome::StreamEnded(ControlStreamEnd::Silent)),
            Ok(None) => return Ok(ControlStreamOutcome::StreamEnded(ControlStreamEnd::Closed)),
            Ok(Some(Err(error))) => return Ok(ControlStreamOutcome::StreamEnded(error.into())),
            Ok(Some(Ok(line))) => line,
        };
        backoff.reset();

        // An empty line keeps the connection alive.
        if line.is_empty() {
            continue;
        }

        match decode_and_check(context, &line) {
            Ok((directive, last)) => {
                persist(last)?;
                context.last_accepted_directive_number = last.sequence_number;
                context.authority.accept(last.signing_authority);
                if directives.send(directive).await.is_err() {
                    return Ok(ControlStreamOutcome::ReceiverClosed);
                }
            }
            Err(error) => {
                if matches!(error, DirectiveFault::Replaced { .. }) {
                    refused_directive = json::from_slice(line.as_bytes()).ok();
                }
                tracing::warn!(%error, "rejected a directive from the registry: {error}");
            }
        }
    }
}

/// Splits a stream into lines. An overlong line causes an error before all of it is in memory.
fn lines<R: AsyncRead>(stream: R) -> FramedRead<R, LinesCodec> {
    FramedRead::new(stream, LinesCodec::new_with_max_length(MAX_LINE_BYTES))
}

fn decode_and_check(
    context: &DirectiveContext,
    line: &str,
) -> Result<(SignedDirective, LastDirective), DirectiveFault> {
    let signed: SignedDirective = json::from_slice(line.as_bytes())?;
    let last = context.check(&signed)?;
    Ok((signed, last))
}

#[cfg(test)]
mod tests {
    use super::*;
    use axolotl_common::{
        Appointment, Approval, ChainId, ChainRef, GenesisAuthorities, Hash, KeyPair, OfflineKeys,
        registry_api::{Directive, StopReason},
    };

    const CHAIN: ChainRef = ChainRef {
        id: ChainId(7),
        genesis_hash: Hash([7; 32]),
    };

    fn context(key: PublicKey, last: u64, generation: u64) -> DirectiveContext {
        let public = |seed: u8| KeyPair::from_seed(&[seed; 32]).public();
        let authorities = GenesisAuthorities {
            first_authority_key: Some(public(1)),
            offline_keys: Some(OfflineKeys {
                keys: [91, 92, 93].map(public).into(),
                threshold: 2,
            }),
        };
        let authority = ObeyedAuthority::new(
            CHAIN,
            authorities,
            LastObeyedAuthority {
                authority_generation: generation,
                appointment_not_yet_on_chain: None,
            },
        )
        .unwrap();
        DirectiveContext {
            own_key: key,
            authority,
            last_accepted_directive_number: last,
        }
    }

    #[tokio::test]
    async fn an_endless_line_on_the_control_stream_fails_at_the_length_limit() {
        let line = lines(tokio::io::repeat(b'x')).next().await;
        let too_long = matches!(line, Some(Err(LinesCodecError::MaxLineLengthExceeded)));
        assert!(too_long, "{line:?}");
    }

    #[test]
    fn only_the_authoritys_newest_directives_to_this_node_count() {
        let authority = KeyPair::from_seed(&[1; 32]);
        let (me, other) = (PublicKey([2; 32]), PublicKey([3; 32]));
        let stop = || Directive::Stop {
            reason: StopReason::TakenOut,
        };
        let context = context(me, 10, 0);
        let check =
            |directive: SignedDirective| context.check(&directive).map(|last| last.sequence_number);
        let good = SignedDirective::new(&authority, 7, me, 11, stop());
        assert_eq!(check(good.clone()), Ok(11));
        let old = SignedDirective::new(&authority, 7, me, 10, stop());
        assert_eq!(
            check(old),
            Err(DirectiveFault::Number { got: 10, last: 10 })
        );
        for (number, is_jump) in [(10 + MAX_COUNTER_STEP, false), (u64::MAX, true)] {
            let far = check(SignedDirective::new(&authority, 7, me, number, stop()));
            let jump = matches!(far, Err(DirectiveFault::Jump { .. }));
            assert_eq!(jump, is_jump, "{far:?}");
        }
        let foreign = SignedDirective::new(&authority, 7, other, 11, stop());
        assert_eq!(check(foreign), Err(DirectiveFault::Addressee(other)));
        let chain = SignedDirective::new(&authority, 8, me, 11, stop());
        assert_eq!(check(chain), Err(DirectiveFault::Chain(8)));
        let forged = SignedDirective::new(&KeyPair::from_seed(&[9; 32]), 7, me, 11, stop());
        assert_eq!(check(forged), Err(DirectiveFault::Signature));
        let renumbered = SignedDirective {
            sequence_number: 12,
            ..good
        };
        assert_eq!(check(renumbered), Err(DirectiveFault::Signature));
    }

    #[test]
    fn an_authority_replaced_by_the_offline_keys_is_rejected() {
        let (first, second) = (KeyPair::from_seed(&[1; 32]), KeyPair::from_seed(&[2; 32]));
        let me = PublicKey([2; 32]);
        let appoint = |generation, holders: &[u8]| {
            let mut appointment = Appointment {
                authority_generation: generation,
                authority_key: second.public(),
                approvals: Vec::new(),
            };
            let decision = appointment.decision();
            let approve =
                |seed: &u8| Approval::new(&CHAIN, &decision, &KeyPair::from_seed(&[*seed; 32]));
            appointment.approvals = holders.iter().map(approve).collect();
            Some(Box::new(appointment))
        };
        let directive = |key: &KeyPair, appointment| SignedDirective {
            signer_appointment: appointment,
            ..SignedDirective::new(key, 7, me, 1, Directive::Probe)
        };
        let replaced = |obeyed| Err(DirectiveFault::Replaced { obeyed });
        // (generation obeyed, signer, appointment, generation afterwards)
        let table = [
            (0, &first, None, Ok(0)),
            (0, &second, None, Err(DirectiveFault::Signature)),
            (0, &second, appoint(1, &[91]), replaced(0)),
            (0, &second, appoint(1, &[91, 92]), Ok(1)),
            (
                0,
                &first,
                appoint(1, &[91, 92]),
                Err(DirectiveFault::Signature),
            ),
            (1, &second, appoint(1, &[91, 92]), Ok(1)),
            (1, &first, None, replaced(1)),
            (2, &second, appoint(1, &[91, 92]), replaced(2)),
        ];
        for (generation, key, appointment, expected) in table {
            let context = context(me, 0, generation);
            let checked = context.check(&directive(key, appointment.clone()));
            let obeyed = checked.map(|last| last.signing_authority.authority_generation);
            assert_eq!(obeyed, expected, "{generation}, {appointment:?}");
        }
    }
}
