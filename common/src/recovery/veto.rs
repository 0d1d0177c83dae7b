//! The veto: a node refuses to seal while its chain may still be alive, because a seal cannot be
//! undone.

use std::time::Duration;

/// Time after its start during which a node cannot know yet whether the chain is alive.
const STARTUP_VETO_PERIOD: Duration = Duration::from_secs(10);

/// What a node knows about the liveness of its chain.
#[derive(Clone, Copy, Debug)]
pub struct SealVetoInputs {
    /// Time since the start of the process.
    pub uptime: Duration,
    /// Time since votes last decided a block in this process. Blocks from sync, replay or adoption
    /// do not count.
    pub since_last_decision: Option<Duration>,
    /// Time since this process last had heartbeats from a quorum that may vote.
    pub since_quorum_heartbeats: Option<Duration>,
    /// How long a decided block or a quorum's heartbeats prevent a seal. The genesis sets this.
    pub veto_period: Duration,
    /// Number of validators, including this node, that are not sealed, may vote, and have answered
    /// a ping within 5 s.
    pub reachable_unsealed_validators: usize,
    /// The epoch's quorum.
    pub quorum: usize,
}

/// Why a node does not seal now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealVetoReason {
    /// Votes decided a block a moment ago.
    #[error(
        "a block was finalised {:.1} s ago, less than {} s",
        .age.as_secs_f64(), .veto_period.as_secs_f64()
    )]
    RecentBlock {
        /// Time since the decision.
        age: Duration,
        /// Time for which such a block prevents a seal.
        veto_period: Duration,
    },
    /// A quorum that may vote is reachable.
    #[error("{unsealed_validators} unsealed validators are reachable (quorum {quorum})")]
    QuorumInReach {
        /// Reachable validators that may vote.
        unsealed_validators: usize,
        /// The epoch's quorum.
        quorum: usize,
    },
    /// A quorum that may vote sent heartbeats a moment ago.
    #[error(
        "a quorum sent heartbeats {:.1} s ago, less than {} s",
        .age.as_secs_f64(), .veto_period.as_secs_f64()
    )]
    RecentHeartbeats {
        /// Time since those heartbeats.
        age: Duration,
        /// Time for which they prevent a seal.
        veto_period: Duration,
    },
    /// The process started a moment ago.
    #[error(
        "this node started {:.1} s ago, less than {} s",
        .0.as_secs_f64(), STARTUP_VETO_PERIOD.as_secs_f64()
    )]
    RecentStart(Duration),
}

impl SealVetoReason {
    /// Returns a stable name, for metrics and logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::RecentBlock { .. } => "veto_decided",
            Self::QuorumInReach { .. } => "veto_quorum",
            Self::RecentHeartbeats { .. } => "veto_contact",
            Self::RecentStart(_) => "veto_settling",
        }
    }
}

/// Returns why the node would not seal now, if there is a reason.
pub fn veto(inputs: &SealVetoInputs) -> Option<SealVetoReason> {
    let limit = inputs.veto_period;

    if let Some(age) = inputs.since_last_decision
        && age < limit
    {
        return Some(SealVetoReason::RecentBlock {
            age,
            veto_period: limit,
        });
    }

    if inputs.reachable_unsealed_validators >= inputs.quorum {
        return Some(SealVetoReason::QuorumInReach {
            unsealed_validators: inputs.reachable_unsealed_validators,
            quorum: inputs.quorum,
        });
    }

    if let Some(age) = inputs.since_quorum_heartbeats
        && age < limit
    {
        return Some(SealVetoReason::RecentHeartbeats {
            age,
            veto_period: limit,
        });
    }

    (inputs.uptime < STARTUP_VETO_PERIOD).then_some(SealVetoReason::RecentStart(inputs.uptime))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_validator_refuses_to_stop_voting_for_a_recovery_while_the_chain_may_be_alive() {
        let dead = SealVetoInputs {
            uptime: Duration::from_secs(60),
            since_last_decision: Some(Duration::from_secs(15)),
            since_quorum_heartbeats: Some(Duration::from_secs(15)),
            veto_period: Duration::from_secs(15),
            reachable_unsealed_validators: 2,
            quorum: 3,
        };
        let seconds = Duration::from_secs;
        let table = [
            (dead, None),
            (
                SealVetoInputs {
                    since_last_decision: None,
                    ..dead
                },
                None,
            ),
            (
                SealVetoInputs {
                    uptime: seconds(10),
                    ..dead
                },
                None,
            ),
            (
                SealVetoInputs {
                    since_last_decision: Some(Duration::from_millis(14_900)),
                    ..dead
                },
                Some("a block was finalised"),
            ),
            (
                SealVetoInputs {
                    since_last_decision: None,
                    since_quorum_heartbeats: Some(Duration::from_millis(14_900)),
                    ..dead
                },
                Some("a quorum sent heartbeats 14.9 s ago"),
            ),
            (
                SealVetoInputs {
                    reachable_unsealed_validators: 3,
                    ..dead
                },
                Some("3 unsealed"),
            ),
            (
                SealVetoInputs {
                    reachable_unsealed_validators: 4,
                    ..dead
                },
                Some("4 unsealed"),
            ),
            (
                SealVetoInputs {
                    uptime: Duration::from_millis(9_900),
                    since_last_decision: None,
                    ..dead
                },
                Some("this node started"),
            ),
            (
                SealVetoInputs {
                    veto_period: seconds(16),
                    ..dead
                },
                Some("a block was finalised 15.0 s ago, less than 16 s"),
            ),
        ];
        for (sight, expected) in table {
            let found = veto(&sight);
            assert_eq!(found.is_some(), expected.is_some(), "{sight:?}: {found:?}");
            if let (Some(found), Some(expected)) = (found, expected) {
                assert!(found.to_string().starts_with(expected), "{found}");
            }
        }
    }
}
