//! Classifies a message by comparing its epoch and height with those that this node is deciding.

use axolotl_common::{Epoch, Height};

/// Messages up to this many heights ahead are buffered; a node that is further behind must sync.
///
/// The number exceeds the heights that are decided while a sync response is in transit. Otherwise a
/// node that has fallen behind would never catch up with a busy chain.
pub(crate) const MAX_FUTURE_HEIGHTS: u64 = 32;

/// Where a message lies relative to the epoch and height that this node is deciding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MessagePosition {
    /// The message is of a superseded epoch, and is refused whatever its height.
    OlderEpoch,
    /// The message is of an epoch that this node does not know yet, so it cannot be authenticated.
    /// It suggests that other nodes are ahead.
    NewerEpoch,
    /// The message is about a height below the current one.
    Past,
    /// The message is about the current height.
    Current,
    /// The message is about one of the next [`MAX_FUTURE_HEIGHTS`] heights.
    Future,
    /// The message is about a height too far ahead to be buffered.
    FarFuture,
}

/// Compares the epoch and height of a message with this node's current ones. The epoch goes first.
pub(crate) fn relative_position(
    current: (Epoch, Height),
    message: (Epoch, Height),
) -> MessagePosition {
    let (current_epoch, current_height) = current;
    let (epoch, height) = message;

    if epoch < current_epoch {
        MessagePosition::OlderEpoch
    } else if epoch > current_epoch {
        MessagePosition::NewerEpoch
    } else if height < current_height {
        MessagePosition::Past
    } else if height == current_height {
        MessagePosition::Current
    } else if height.0 - current_height.0 <= MAX_FUTURE_HEIGHTS {
        MessagePosition::Future
    } else {
        MessagePosition::FarFuture
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_classified_by_its_epoch_first_and_then_by_its_height() {
        let table = [
            (1, 10, MessagePosition::OlderEpoch),
            (1, 12, MessagePosition::OlderEpoch),
            (2, 9, MessagePosition::Past),
            (2, 10, MessagePosition::Current),
            (2, 11, MessagePosition::Future),
            (2, 42, MessagePosition::Future),
            (2, 43, MessagePosition::FarFuture),
            (3, 9, MessagePosition::NewerEpoch),
            (3, 10, MessagePosition::NewerEpoch),
        ];
        for (epoch, height, expected) in table {
            let found = relative_position((Epoch(2), Height(10)), (Epoch(epoch), Height(height)));
            assert_eq!(found, expected, "epoch {epoch}, height {height}");
        }
    }
}
