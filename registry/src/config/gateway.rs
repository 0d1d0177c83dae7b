//! Where browsers find the gateway, which the dashboard asks for blocks and transactions.

use clap::Args;
use serde::Serialize;

use super::Faults;

/// Longest host and port of a gateway: a host name has at most 253 characters.
const MAX_AUTHORITY_BYTES: usize = 260;
/// Where the dashboard looks for a gateway that no setting names.
const DEFAULT_PORT: u16 = 8545;

/// Arguments about the gateway.
#[derive(Debug, Args)]
pub struct GatewayArgs {
    /// Gateway port on the registry's host, as seen by browsers. The dashboard queries it for blocks and transactions;
    /// if set, `axolotl status` checks it [default: 8545].
    #[arg(long, env = "GATEWAY_PORT")]
    pub gateway_port: Option<String>,
    /// Gateway URL for browsers, such as https://rpc.example [default: GATEWAY_PORT of the registry's host].
    #[arg(long, env = "GATEWAY_URL")]
    pub gateway_url: Option<String>,
}

/// Where browsers find the gateway.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum GatewayAddress {
    /// At the default port, if there is a gateway at all.
    Unset,
    /// At this port of the host at which they found the registry.
    Port(u16),
    /// At this origin.
    Origin {
        /// Scheme, host and port.
        origin: String,
    },
}

impl GatewayAddress {
    /// Reads and checks the settings.
    pub(super) fn read(args: &GatewayArgs, faults: &mut Faults) -> Option<Self> {
        let by_port = match &args.gateway_port {
            Some(port) => faults
                .parse("GATEWAY_PORT", port, "a port, 0 to 65535")
                .map(Self::Port),
            None => Some(Self::Unset),
        };
        let url = args.gateway_url.as_deref().map(str::trim);
        let Some(url) = url.filter(|url| !url.is_empty()) else {
            return by_port;
        };
        let origin = origin(url);
        if origin.is_none() {
            faults.add(format!(
                "GATEWAY_URL={url:?}: expected an address without a path, such as https://rpc.example"
            ));
        }
        origin.map(|origin| Self::Origin { origin })
    }

    /// Returns the gateway's origin for a browser that found the registry at `host`, which is its `Host` header.
    pub fn seen_from(&self, host: Option<&str>) -> Option<String> {
        let gateway_port = match self {
            Self::Origin { origin } => return Some(origin.clone()),
            Self::Port(port) => *port,
            Self::Unset => DEFAULT_PORT,
        };
        let host = host.filter(|host| is_authority(host))?;
        let name = match host.rsplit_once(':') {
            Some((name, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) => name,
            _ => host,
        };
        Some(format!("http://{name}:{gateway_port}"))
    }
}

fn origin(url: &str) -> Option<String> {
    let url = url.trim_end_matches('/');
    let (scheme, authority) = url.split_once("://")?;
    let is_origin = ["http", "https"].contains(&scheme) && is_authority(authority);
    is_origin.then(|| url.to_owned())
}

/// Whether a text is a host with or without a port. It becomes part of a Content-Security-Policy, which blanks, commas
/// and semicolons would change.
fn is_authority(text: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-.:[]".contains(&byte);
    !text.is_empty() && text.len() <= MAX_AUTHORITY_BYTES && text.bytes().all(allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(port: &str, url: Option<&str>) -> Result<GatewayAddress, Vec<String>> {
        let args = GatewayArgs {
            gateway_port: Some(port.to_owned()),
            gateway_url: url.map(str::to_owned),
        };
        let mut faults = Faults(Vec::new());
        let address = GatewayAddress::read(&args, &mut faults);
        address.ok_or(faults.0)
    }

    #[test]
    fn the_gateway_is_at_the_host_of_the_registry_or_where_the_setting_says() {
        let usual = read("8545", Some("")).unwrap();
        let at = |host| usual.seen_from(Some(host));
        assert_eq!(at("localhost:9090").unwrap(), "http://localhost:8545");
        assert_eq!(at("10.0.0.7").unwrap(), "http://10.0.0.7:8545");
        assert_eq!(at("[::1]:9090").unwrap(), "http://[::1]:8545");
        assert_eq!(at("[::1]").unwrap(), "http://[::1]:8545");
        for hostile in ["", "a; script-src *", "a,b", "a b", "a/b", "a@b"] {
            assert_eq!(at(hostile), None, "{hostile}");
        }
        assert_eq!(usual.seen_from(None), None);
        let named = read("8545", Some("https://rpc.example/")).unwrap();
        assert_eq!(named.seen_from(None).unwrap(), "https://rpc.example");
    }

    #[test]
    fn what_is_no_address_is_a_fault() {
        for url in ["rpc.example", "ftp://a", "https://a/b", "https://a; *"] {
            let faults = read("8545", Some(url)).unwrap_err();
            assert!(faults[0].starts_with("GATEWAY_URL="), "{faults:?}");
        }
        let faults = read("x", None).unwrap_err();
        assert!(faults[0].starts_with("GATEWAY_PORT="), "{faults:?}");
    }
}
