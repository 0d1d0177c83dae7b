//! Recognises the errors after which a node must not be restarted.

use axolotl_common::registry_api::problem;

use super::RegistryCallError;

/// Returns whether a node that exited with `error` must not be restarted, because another process
/// has its key. If the two processes restarted in turns, each would count as the newer one.
pub fn forbids_restart(error: &anyhow::Error) -> bool {
    let refusal = error
        .chain()
        .find_map(|cause| cause.downcast_ref::<RegistryCallError>());
    matches!(refusal, Some(RegistryCallError::Refused(why)) if why.type_uri == problem::OTHER_PROCESS)
}

#[cfg(test)]
mod tests {
    use axolotl_common::registry_api::Problem;

    use super::*;

    #[test]
    fn only_a_key_used_by_another_process_forbids_a_restart() {
        let refused = |kind: &str| {
            let document = serde_json::json!({
                "type": kind, "title": "", "status": 409, "detail": "", "code": "",
            });
            let why: Problem = serde_json::from_value(document).unwrap();
            anyhow::Error::from(RegistryCallError::Refused(Box::new(why))).context("the registry")
        };
        assert!(forbids_restart(&refused(problem::OTHER_PROCESS)));
        assert!(!forbids_restart(&refused(problem::REPLAY)));
        assert!(!forbids_restart(&anyhow::anyhow!("the disk is full")));
    }
}
