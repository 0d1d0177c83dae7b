//! `OUTBOUND_PROXY`: how a process reaches another organisation's JSON-RPC server, which is either
//! a follower's upstream or an old node (a node of the chain that this one continues).
//!
//! An `https://` URL is tunnelled with `CONNECT`, so the proxy sees neither calls nor tokens. An
//! `http://` URL is forwarded, because proxies usually refuse tunnels to ports other than 443.
//! Hosts in `NO_PROXY` are called directly.
//!
//! `HTTPS_PROXY` is not used, only mentioned in errors. Machines and the Compose file set it for
//! other traffic, so honouring it would reroute deployments that work.

use std::{fmt, str::FromStr};

use hyper_util::client::proxy::matcher::Matcher;
use reqwest::{ClientBuilder, NoProxy, Proxy, StatusCode, Url};

use crate::{
    http_client::{ServerTlsFault, root_cause},
    http_url,
    url_secrets::{self, UrlSecrets},
    user_file::value,
};

/// The environment variables from which other programs take their proxy.
const CONVENTIONAL_VARIABLES: [&str; 4] =
    ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"];

/// The URL of a proxy. It is shown without its credentials.
#[derive(Clone)]
pub struct ProxyUrl(Url);

/// The error for an invalid [`ProxyUrl`]. It does not quote the text, which may hold a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected an HTTP proxy, as http://host:port or http://NAME:PASSWORD@host:port; percent-encode / ? and # in a password"
)]
pub struct InvalidProxy;

impl FromStr for ProxyUrl {
    type Err = InvalidProxy;

    fn from_str(text: &str) -> Result<Self, InvalidProxy> {
        // As in curl, the scheme is optional, so that the value of HTTPS_PROXY can be copied.
        let text = text.trim();
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        let url = http_url::parse(&format!("{scheme}://{rest}")).ok_or(InvalidProxy)?;

        // Anything after the host is usually the rest of an unescaped password, whose beginning
        // would then be printed as the host.
        let ends_with_host = url.path() == "/" && url.query().is_none() && url.fragment().is_none();
        let client_accepts_it = Matcher::builder()
            .all(url.to_string())
            .build_strict()
            .is_ok();

        (ends_with_host && client_accepts_it)
            .then_some(Self(url))
            .ok_or(InvalidProxy)
    }
}

impl fmt::Display for ProxyUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&url_secrets::shown(self.0.as_str()))
    }
}

impl fmt::Debug for ProxyUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The proxy of a process, if it has one, and the hosts that bypass it. The default has no proxy.
#[derive(Clone, Debug, Default)]
pub struct ProxySettings {
    proxy: Option<ProxyUrl>,
    /// The entries of `NO_PROXY`, separated by commas.
    no_proxy_hosts: String,
    /// A conventional variable that is set although `OUTBOUND_PROXY` is not.
    ignored_proxy_variable: Option<&'static str>,
}

impl ProxySettings {
    /// Creates the settings from the values of `OUTBOUND_PROXY` and `NO_PROXY`.
    pub fn new(proxy: Option<ProxyUrl>, no_proxy: Option<&str>) -> Self {
        // Windows and Java write a domain as `*.corp.example`, which the client would never match.
        let exceptions = value::comma_separated(no_proxy.unwrap_or_default()).replace("*.", ".");

        Self {
            proxy,
            no_proxy_hosts: exceptions,
            ignored_proxy_variable: None,
        }
    }

    /// Makes errors say that a variable such as `HTTPS_PROXY` is ignored, if one is set and there
    /// is no proxy.
    #[must_use]
    pub fn with_environment(mut self, is_set: impl Fn(&str) -> bool) -> Self {
        if self.proxy.is_none() {
            self.ignored_proxy_variable =
                CONVENTIONAL_VARIABLES.into_iter().find(|name| is_set(name));
        }
        self
    }

    /// Makes a client use this proxy, and none from the environment.
    ///
    /// # Errors
    /// When the client does not accept the proxy's URL.
    pub fn apply(&self, client: ClientBuilder) -> reqwest::Result<ClientBuilder> {
        let client = client.no_proxy();
        let Some(ProxyUrl(url)) = &self.proxy else {
            return Ok(client);
        };

        let exceptions = NoProxy::from_string(&self.no_proxy_hosts);
        Ok(client.proxy(Proxy::all(url.clone())?.no_proxy(exceptions)))
    }

    /// Returns the route to `url` that a client configured by [`Self::apply`] takes.
    pub fn route(&self, url: &Url) -> OutboundRoute {
        // The client does not expose whether it uses the proxy, so repeat its decision with the
        // same matcher.
        let is_used = |ProxyUrl(proxy): &ProxyUrl| {
            let rules = Matcher::builder()
                .all(proxy.to_string())
                .no(self.no_proxy_hosts.clone());
            let origin = url.origin().ascii_serialization().parse();
            origin.is_ok_and(|origin| rules.build_lossy().intercept(&origin).is_some())
        };

        OutboundRoute {
            proxy: self.proxy.clone().filter(is_used),
            ignored_proxy_variable: self.ignored_proxy_variable,
            url: url.clone(),
        }
    }
}

/// The route to one URL, direct or through the proxy. It is used to explain failed calls.
#[derive(Clone)]
pub struct OutboundRoute {
    url: Url,
    proxy: Option<ProxyUrl>,
    ignored_proxy_variable: Option<&'static str>,
}

impl OutboundRoute {
    /// Returns the secrets of the URL and of the proxy, whose error pages may repeat the request.
    pub fn secrets(&self) -> UrlSecrets {
        let secrets = UrlSecrets::of(&self.url);
        match &self.proxy {
            Some(ProxyUrl(proxy)) => secrets.and(UrlSecrets::of(proxy)),
            None => secrets,
        }
    }

    /// Returns why a call got no response, and what a proxy has to do with it.
    pub fn failure(&self, error: &reqwest::Error) -> String {
        self.explain(error, root_cause(error))
    }

    /// Explains a failure like [`Self::failure`], with the caller's own text for the `cause`.
    pub fn explain(&self, error: &reqwest::Error, cause: String) -> String {
        let has_no_connection =
            error.is_connect() && ServerTlsFault::from_error_chain(error).is_none();

        match (&self.proxy, self.ignored_proxy_variable) {
            (Some(proxy), _) if has_no_connection => format!(
                "the proxy {proxy} failed: {cause}; check OUTBOUND_PROXY and its credentials, and that the proxy may reach this \
                 host and port"
            ),
            (Some(proxy), _) => format!("{cause} (through the proxy {proxy})"),
            // A firewall that drops packets shows as a timeout.
            (None, Some(variable)) if has_no_connection || error.is_timeout() => format!(
                "{cause}; {variable} is not used for this call, so set OUTBOUND_PROXY if it needs a proxy"
            ),
            (None, _) => cause,
        }
    }

    /// Explains a response that is not JSON-RPC, if the proxy may have written it.
    pub fn refusal(&self, status: StatusCode) -> Option<String> {
        // Inside a tunnel only the server can respond.
        let is_forwarded = self.url.scheme() == "http";
        let proxy = self.proxy.as_ref().filter(|_| is_forwarded)?;

        match status.as_u16() {
            407 => Some(format!(
                "the proxy {proxy} failed: HTTP {status}; check NAME:PASSWORD@ in OUTBOUND_PROXY"
            )),
            403 | 502..=504 => Some(format!(
                "the proxy {proxy} failed, or the server behind it: HTTP {status}; check that the proxy may reach this host and port"
            )),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests;
