//! Who may read the `/status` and `/metrics` of a node or gateway.

use axum::{
    extract::Request,
    http::{HeaderValue, StatusCode, header},
    response::Response,
};

use super::{Audience, Excluded};
use crate::{
    http_server::Connection,
    refusals::{RefusalRecorder, Requester},
    rpc_access::TokenFile,
};

/// The code of a refusal for want of the read token.
const READ_TOKEN_CODE: &str = "read_token";

/// Admits the holders of a service's read token, or its audience if it has none.
#[derive(Clone, Copy, Debug)]
pub struct ReadAccess<'a> {
    /// What a refusal calls the service.
    pub service: &'static str,
    /// The tokens of `READ_TOKEN_FILE`.
    pub token_file: Option<&'a TokenFile>,
    /// Who may read if there is no token.
    pub audience: &'a Audience,
    /// Where refusals for want of a token are counted and logged.
    pub refusal_recorder: &'a RefusalRecorder,
}

impl ReadAccess<'_> {
    /// Returns the refusal of a request, or `None` if it is admitted. `render` puts the refusal's
    /// status, code and text into the service's format.
    pub fn refusal(
        self,
        request: &Request,
        render: impl FnOnce(StatusCode, &'static str, String) -> Response,
    ) -> Option<Response> {
        let headers = request.headers();
        let text = match self.token_file {
            Some(tokens) if tokens.accepts_request(headers) => return None,
            Some(_) => format!(
                "this call needs `Authorization: Bearer <read token>`: the token is in the {}'s READ_TOKEN_FILE",
                self.service
            ),
            None => {
                let excluded = self.audience.check(request.extensions(), headers).err()?;
                let text = excluded.explain("READ_TOKEN_FILE");
                if excluded == Excluded::ChainUnknown {
                    return Some(render(excluded.status(), "not_started", text));
                }
                text
            }
        };

        let address = request.extensions().get().map(Connection::address);
        self.refusal_recorder
            .record(READ_TOKEN_CODE, Requester::from_address(address));

        let mut response = render(StatusCode::UNAUTHORIZED, READ_TOKEN_CODE, text);
        let scheme = HeaderValue::from_static("Bearer");
        response
            .headers_mut()
            .insert(header::WWW_AUTHENTICATE, scheme);
        Some(response)
    }
}
