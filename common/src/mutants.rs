//! Safety rules that can be switched off, so that the simulator must find what each of them prevents.
//!
//! Only the packages in `mutants/` directories, which compile the sources of a crate once more, have this switch: they
//! set `cfg(mutants)`. Everywhere else [`mutant!`](crate::mutant) is the constant `false`.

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
    /// A number may be as far above the last one as its signer wants.
    NumbersJump,
    /// A record that contradicts a chain ends the process, whatever else is wrong with the record.
    ConflictFirst,
    /// A valid record that contradicts a chain is only refused, and the node goes on voting.
    ConflictIgnored,
    /// A forced record needs no sealed member and no acknowledgements.
    ForcedUnfounded,
    /// A registry takes over without an appointment, although the genesis names offline keys.
    TakeOverUnappointed,
    /// The counter of a start is bounded by the last one only, although the genesis names offline keys.
    StartsRatchet,
    /// A record may leave the owners out.
    OwnersDropped,
    /// Any signature passes for the endorsement of a seat's owner.
    EndorsementUnchecked,
    /// A record changes the owners' shares without their approval.
    OwnersNotAsked,
    /// A recovery record may change the owners' shares.
    RecoveryMovesSeats,
    /// A revoked node gains a seat by its old endorsement.
    RevocationIgnored,
    /// A record may leave a revocation out.
    RevocationDropped,
    /// An appointment holds without the approval of the current owners.
    AnybodyAppoints,
    /// A node stays bound to the appointee of former owners.
    AppointmentNeverLapses,
    /// A recovery is judged by `crash`, whatever the owners chose.
    FaultModelIgnored,
    /// The authority's signature on a record passes for proof that an epoch has ended.
    SignatureEndsEpoch,
    /// A signature in the short form holds for any record of its number.
    ShortFormWithoutDigest,
}
