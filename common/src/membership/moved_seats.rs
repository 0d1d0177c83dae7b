//! Decides which changes of the validator set need neither the change delay nor the approval of
//! offline keys.

/// Counts the seats that a planned record moves, as one validator sees them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeatChangeCounts {
    /// Nodes that gain a seat.
    pub joining_validators: usize,
    /// Nodes that lose their seat.
    pub leaving_validators: usize,
    /// Nodes that lose their seat and approve the record.
    pub leaving_with_own_approval: usize,
    /// Nodes that lose their seat and may be replaced at once: they approve the record, or are
    /// silent, revoked, or the placeholder of a vacant seat.
    pub leaving_without_change_delay: usize,
}

impl SeatChangeCounts {
    /// Returns whether a validator votes for the change at once. It does if the change only swaps
    /// replaceable nodes for as many others, only removes nodes that approve, or moves no seat.
    pub const fn is_immediate(self) -> bool {
        let is_swap = self.joining_validators == self.leaving_validators
            && self.leaving_without_change_delay == self.leaving_validators;
        let is_voluntary_exit = self.joining_validators == 0
            && self.leaving_with_own_approval == self.leaving_validators;
        is_swap || is_voluntary_exit
    }
}
