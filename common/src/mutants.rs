//! Switches that turn off one safety rule each, for mutation tests. With a rule turned off, the
//! simulator must find the failure that the rule prevents.
//!
//! The switches exist only in the packages in `mutants/` directories, which compile a crate's
//! sources again with `cfg(mutants)`. Everywhere else [`mutant!`](crate::mutant) is the constant
//! `false`.

/// Returns whether a rule of the calling crate is switched off.
#[cfg(not(mutants))]
#[macro_export]
macro_rules! mutant {
    ($rule:ident) => {
        false
    };
}

/// Returns whether a rule of the calling crate is switched off.
#[cfg(mutants)]
#[allow(clippy::crate_in_macro_def, reason = "each crate has rules of its own")]
#[macro_export]
macro_rules! mutant {
    ($rule:ident) => {
        crate::mutants::Mutant::$rule.is_chosen()
    };
}

/// Declares the rules of a crate that can be switched off.
#[cfg(mutants)]
#[macro_export]
macro_rules! mutants {
    ($($(#[$doc:meta])* $rule:ident,)*) => {
        /// A rule that is switched off, described by what happens instead.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Mutant {
            $($(#[$doc])* $rule,)*
        }

        thread_local! {
            static CHOSEN: std::cell::Cell<Option<Mutant>> = const { std::cell::Cell::new(None) };
        }

        impl Mutant {
            /// Switches the rule off on this thread while `run` runs.
            pub fn during<T>(self, run: impl FnOnce() -> T) -> T {
                CHOSEN.set(Some(self));
                let result = run();
                CHOSEN.set(None);
                result
            }

            pub(crate) fn is_chosen(self) -> bool {
                CHOSEN.get() == Some(self)
            }
        }
    };
}

#[cfg(mutants)]
crate::mutants! {
    /// An epoch number or a counter may exceed the last known one by any amount.
    NumbersJump,
    /// A record that contradicts the chain stops the node, even if the record is invalid.
    ConflictFirst,
    /// A valid record that contradicts a chain is only refused, and the node goes on voting.
    ConflictIgnored,
    /// A forced record needs no sealed member and no acknowledgements.
    ForcedUnfounded,
    /// A registry takes over without an appointment, although the genesis names offline keys.
    TakeOverUnappointed,
    /// A start's counter is limited by the last accepted start, not by the authority's generation.
    StartsRatchet,
    /// A record may drop the owners of a chain that has some.
    OwnersDropped,
    /// Any signature is accepted as an endorsement by a seat's owner.
    EndorsementUnchecked,
    /// A record changes the owners' shares without their approval.
    OwnersNotAsked,
    /// A recovery record may change the owners' shares.
    RecoveryMovesSeats,
    /// A revoked node gains a seat by its old endorsement.
    RevocationIgnored,
    /// A record may drop an earlier revocation.
    RevocationDropped,
    /// An appointment holds without the approval of the current owners.
    AnybodyAppoints,
    /// A node keeps obeying an authority that former owners appointed.
    AppointmentNeverLapses,
    /// A recovery uses the `crash` fault model, whichever model the owners chose.
    FaultModelIgnored,
    /// The authority's signature alone is accepted as proof that an epoch has ended.
    SignatureEndsEpoch,
    /// A signature in the short form is valid for any record with the same number.
    ShortFormWithoutDigest,
    /// A record may carry a motion of an earlier governance.
    MotionReplayed,
    /// A motion stays valid after a forced recovery or a restart.
    DataLossKeepsGovernance,
    /// A motion stays valid after its withdrawal.
    WithdrawalKeepsGovernance,
    /// A block may carry a motion that has expired.
    MotionNeverExpires,
    /// The record of a motion may also vacate, swap or reorder other seats.
    MotionMovesSeats,
    /// The record of a motion may bar or unbar any key.
    MotionBarsAnybody,
    /// A node on an abandoned branch serves clients again while a restarted registry has yet to
    /// read its archive.
    BranchPointForgotten,
    /// In a consortium, the operator's archive makes the nodes of all members refuse clients.
    OperatorStopsMembers,
}
