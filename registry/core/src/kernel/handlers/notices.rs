//! Bounds on the reasons that nodes report.

use axolotl_common::registry_api::Notice;

use crate::{
    MAX_TEXT_LEN,
    types::refusal::{CallRefusal, RequestFieldFault},
};

/// Deepest nesting of a reason's data; nodes use one or two levels. Events and `/status` wrap it in more, and JSON deeper than
/// 128 levels is written but cannot be read again, neither from the store nor by the gateway.
const MAX_DEPTH: usize = 8;

/// Checks the reason in a field of a node's call.
pub(crate) fn check(field: &'static str, notice: Option<&Notice>) -> Result<(), CallRefusal> {
    let fault = match notice {
        Some(notice) if notice.size() > MAX_TEXT_LEN => {
            RequestFieldFault::TooLong { max: MAX_TEXT_LEN }
        }
        Some(notice) if notice.depth() > MAX_DEPTH => RequestFieldFault::TooDeep { max: MAX_DEPTH },
        _ => return Ok(()),
    };
    Err(CallRefusal::Invalid { field, fault })
}
