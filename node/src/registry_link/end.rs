//! Ends after which a node must stay down.

use axolotl_common::registry_api::problem;

use super::CallError;

/// Whether a node that ended like this must not be started again: another process has its key, and of two that take turns
/// each would count as the newer one.
pub fn is_final(error: &anyhow::Error) -> bool {
    let mut causes = error.chain();
    let refusal = causes.find_map(|cause| cause.downcast_ref::<CallError>());
    matches!(refusal, Some(CallError::Refused(why)) if why.type_uri == problem::OTHER_PROCESS)
}

#[cfg(test)]
mod tests {
    use axolotl_common::registry_api::Problem;

    use super::*;

    #[test]
    fn only_another_process_ends_a_node_for_good() {
        let refused = |kind: &str| {
            let document = serde_json::json!({
                "type": kind, "title": "", "status": 409, "detail": "", "code": "",
            });
            let why: Problem = serde_json::from_value(document).unwrap();
            anyhow::Error::from(CallError::Refused(Box::new(why))).context("the registry")
        };
        assert!(is_final(&refused(problem::OTHER_PROCESS)));
        assert!(!is_final(&refused(problem::REPLAY)));
        assert!(!is_final(&anyhow::anyhow!("the disk is full")));
    }
}
