//! Settings for the gateway that the dashboard uses.

use axolotl_registry::http::GatewayAddress;
use clap::Args;

use super::Faults;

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

impl GatewayArgs {
    /// Reads and checks the settings.
    pub(super) fn read(&self, faults: &mut Faults) -> Option<GatewayAddress> {
        let by_port = match &self.gateway_port {
            Some(port) => faults
                .parse("GATEWAY_PORT", port, "a port, 0 to 65535")
                .map(GatewayAddress::Port),
            None => Some(GatewayAddress::Unset),
        };
        let url = self.gateway_url.as_deref().map(str::trim);
        let Some(url) = url.filter(|url| !url.is_empty()) else {
            return by_port;
        };
        let address = GatewayAddress::of_url(url);
        if address.is_none() {
            faults.add(format!(
                "GATEWAY_URL={url:?}: expected an address without a path, such as https://rpc.example"
            ));
        }
        address
    }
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
        let address = args.read(&mut faults);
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
