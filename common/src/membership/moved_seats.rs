//! Decides which changes of the validator set need neither the change delay nor the approval of
//! offline keys.

/// Counts the seats that a planned record moves, as one validator sees them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MovedSeats {
    /// Nodes that gain a seat.
    pub gained_count: usize,
    /// Nodes that lose their seat.
    pub lost_count: usize,
    /// Nodes that lose their seat and approve the record.
    pub lost_with_approval: usize,
    /// Nodes that lose their seat and may be replaced at once: they approve the record, or are
    /// silent, revoked, or the placeholder of a vacant seat.
    pub lost_and_replaceable: usize,
}

impl MovedSeats {
    /// Returns whether a validator votes for the change at once. It does if the change only swaps
    /// replaceable nodes for as many others, only removes nodes that approve, or moves no seat.
    pub const fn is_immediate(self) -> bool {
        let is_swap =
            self.gained_count == self.lost_count && self.lost_and_replaceable == self.lost_count;
        let is_voluntary_exit =
            self.gained_count == 0 && self.lost_with_approval == self.lost_count;
        is_swap || is_voluntary_exit
    }
}
