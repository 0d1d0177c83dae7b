//! The HTTP client for a node of the chain that this one continues. The import and the gateway
//! both call such a node, each with its own limits on the responses.

use std::{sync::Arc, time::Duration};

use reqwest::{
    Body, ClientBuilder, Response, Url,
    header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue},
};

use crate::{
    basic_auth,
    http_client::{self, RenewableClient, TlsTrust},
    outbound::{OutboundRoute, ProxySettings},
    url_secrets::UrlSecrets,
};

/// A server that may have the old chain's blocks, and how it is called.
#[derive(Clone)]
pub struct OldEndpoint {
    /// A client that trusts the server's certificate.
    pub http: RenewableClient,
    /// The server's JSON-RPC address. Its path or query may hold a key.
    pub url: String,
    pub authorization: Option<HeaderValue>,
    /// What is hidden when an answer of the server is quoted.
    pub secrets_to_redact: UrlSecrets,
    /// Whether `http` reaches the server through a proxy.
    pub proxy_route: Arc<OutboundRoute>,
}

impl OldEndpoint {
    /// Creates a client of its own for `url`, which presents the URL's credentials and no token of
    /// this chain. `configure` sets the caller's policies, such as that for redirects.
    ///
    /// # Errors
    /// When the client does not accept the proxy.
    pub fn new(
        url: &Url,
        outbound: &ProxySettings,
        trust: TlsTrust,
        configure: fn(ClientBuilder) -> ClientBuilder,
    ) -> reqwest::Result<Self> {
        let proxy = outbound.clone();
        let http = RenewableClient::new(move || {
            configure(proxy.apply(http_client::trusting(trust.clone()))?).build()
        })?;

        let route = outbound.route(url);
        let (url, authorization) = basic_auth::split(url.as_str());
        Ok(Self {
            http,
            url,
            authorization,
            secrets_to_redact: route.secrets(),
            proxy_route: Arc::new(route),
        })
    }

    /// Sends a JSON-RPC call or batch. `timeout` also covers reading the response's body.
    ///
    /// # Errors
    /// When there is no response. The error names the URL, so show it only `without_url`.
    pub async fn post(
        &self,
        json: impl Into<Body>,
        timeout: Option<Duration>,
    ) -> reqwest::Result<Response> {
        let mut request = self
            .http
            .current()
            .post(&self.url)
            .header(CONTENT_TYPE, "application/json")
            .body(json);
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        if let Some(timeout) = timeout {
            request = request.timeout(timeout);
        }

        self.http.send(request).await
    }
}
