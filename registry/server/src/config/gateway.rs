//! Settings for the gateway that the dashboard uses.

use axolotl_registry::http::GatewayAddress;
use axolotl_settings::value;
use clap::Args;

/// Arguments about the gateway.
#[derive(Debug, Args)]
pub struct GatewayArgs {
    /// Gateway port on the registry's host, as seen by browsers. The dashboard queries it for blocks and transactions;
    /// if set, `axolotl status` checks it [default: 8545].
    #[arg(long, env = "GATEWAY_PORT", value_parser = value::port())]
    pub gateway_port: Option<u16>,
    /// Gateway URL for browsers, such as https://rpc.example [default: GATEWAY_PORT of the registry's host].
    #[arg(long, env = "GATEWAY_URL")]
    #[arg(value_parser = value::expecting("a URL such as https://rpc.example or https://chain.example/rpc", GatewayAddress::of_url))]
    pub gateway_url: Option<GatewayAddress>,
}

impl GatewayArgs {
    pub(super) fn address(self) -> GatewayAddress {
        self.gateway_url
            .or(self.gateway_port.map(GatewayAddress::Port))
            .unwrap_or(GatewayAddress::Unset)
    }
}

#[cfg(test)]
mod tests {
    use axolotl_settings::Service;

    use super::*;
    use crate::config::ServeArgs;

    fn read(port: &str, url: Option<&str>) -> Result<GatewayAddress, Vec<String>> {
        let config = ServeArgs::from_flags(&[
            "--gateway-port",
            port,
            "--gateway-url",
            url.unwrap_or_default(),
        ]);
        config
            .map(|config| config.gateway_address)
            .map_err(|faults| faults.lines)
    }

    #[test]
    fn the_gateway_url_uses_the_registrys_host_unless_a_url_is_configured() {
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
        let proxied = read("8545", Some("https://chain.example/rpc/")).unwrap();
        assert_eq!(
            proxied.seen_from(None).unwrap(),
            "https://chain.example/rpc/"
        );
        let named = read("8545", Some("https://rpc.example/")).unwrap();
        assert_eq!(named.seen_from(None).unwrap(), "https://rpc.example");
    }

    #[test]
    fn an_invalid_gateway_url_or_port_is_refused() {
        for url in [
            "rpc.example",
            "ftp://a",
            "https://a/b;c",
            "https://a/b?c",
            "https://a; *",
        ] {
            let faults = read("8545", Some(url)).unwrap_err();
            assert!(faults[0].starts_with("GATEWAY_URL="), "{faults:?}");
        }
        let faults = read("x", None).unwrap_err();
        assert!(faults[0].starts_with("GATEWAY_PORT="), "{faults:?}");
    }
}
