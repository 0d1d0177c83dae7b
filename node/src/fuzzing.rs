//! The decoders of an upstream's responses, exposed only for the fuzz tests in `tests/decoders`.

use axolotl_service::url_secrets::UrlSecrets;

use crate::follow::response;

/// The secret key in the URL of the simulated upstream.
const URL_KEY: &str = "key-of-the-follower";

/// Decodes `body` as the response to each kind of request. Returns the body if any decoder accepts
/// it.
///
/// # Panics
/// If an error that would be shown contains the key or a control character.
pub fn upstream_response(body: &[u8]) -> Option<Vec<u8>> {
    let secrets = UrlSecrets::of(&format!("https://upstream/{URL_KEY}").parse().ok()?);

    let refusal = response::refusal(body, &secrets);
    if let Some(refusal) = &refusal {
        let shown = &refusal.message;
        assert!(
            !shown.contains(URL_KEY) && !shown.contains(char::is_control),
            "{shown:?} would be shown"
        );
    }

    let accepted_by_decoder = [
        refusal.is_some(),
        response::sync_answer(body, &secrets).is_ok(),
        response::relayed(body, 1, &secrets).is_ok(),
        response::relayed(body, 2, &secrets).is_ok(),
    ];
    accepted_by_decoder.contains(&true).then(|| body.to_vec())
}
