//! The decoders of what an upstream sends, for the list of all decoders in `tests/decoders`; nothing else uses them.

use axolotl_service::url_secrets::Secrets;

use crate::follow::response;

/// The key in the URL of the pretended upstream.
const URL_KEY: &str = "key-of-the-follower";

/// Reads a body as the response to each kind of request. Returns it unless all readers refuse it.
///
/// # Panics
/// When an error that would be shown has the key or a control character.
pub fn upstream_response(body: &[u8]) -> Option<Vec<u8>> {
    let secrets = Secrets::of(&format!("https://upstream/{URL_KEY}").parse().ok()?);

    let refusal = response::refusal(body, &secrets);
    if let Some(refusal) = &refusal {
        let shown = &refusal.message;
        assert!(
            !shown.contains(URL_KEY) && !shown.contains(char::is_control),
            "{shown:?} would be shown"
        );
    }

    let are_read = [
        refusal.is_some(),
        response::sync_answer(body, &secrets).is_ok(),
        response::relayed(body, 1, &secrets).is_ok(),
        response::relayed(body, 2, &secrets).is_ok(),
    ];
    are_read.contains(&true).then(|| body.to_vec())
}
