//! Limits the size of the notices, which are coded reasons with data, that nodes send.

use axolotl_common::registry_api::Notice;

use crate::{
    MAX_TEXT_LEN,
    types::refusal::{CallRefusal, RequestFieldFault},
};

/// Limit on the nesting of a notice's data. Nodes use one or two levels, and events and `/status`
/// add more around them. JSON that is deeper than 128 levels can be written, but neither the store
/// nor the gateway could read it again.
const MAX_DEPTH: usize = 8;

/// Checks the size and the nesting of the notice in one field of a node's request.
pub(crate) fn check(field: &'static str, notice: Option<&Notice>) -> Result<(), CallRefusal> {
    let fault = match notice {
        Some(notice) if notice.size() > MAX_TEXT_LEN => RequestFieldFault::TooLong {
            max_bytes: MAX_TEXT_LEN,
        },
        Some(notice) if notice.depth() > MAX_DEPTH => RequestFieldFault::TooDeep { max: MAX_DEPTH },
        _ => return Ok(()),
    };
    Err(CallRefusal::Invalid { field, fault })
}
