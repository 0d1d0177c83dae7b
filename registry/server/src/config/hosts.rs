//! Names at which browsers may open the registry.

use axolotl_registry::http::OwnHosts;
use axolotl_settings::value;
use clap::Args;
use rustix::system::uname;

/// Arguments about the names of the registry.
#[derive(Debug, Args)]
pub struct HostArgs {
    /// Additional host names under which browsers may access the registry, comma-separated, such as registry.example.
    /// IP addresses, local names and this machine's name are always allowed; non-browser clients may use any name.
    #[arg(long = "registry-hosts", env = "REGISTRY_HOSTS", value_delimiter = ',')]
    #[arg(value_parser = value::text("a host name without scheme and port, such as registry.example", is_name))]
    #[arg(id = "registry_hosts", value_name = "REGISTRY_HOSTS")]
    pub extra_allowed_host_names: Vec<String>,
}

impl HostArgs {
    /// Returns the configured names, and the host name of this machine.
    pub(super) fn own(&self) -> OwnHosts {
        let machine = uname().nodename().to_string_lossy().into_owned();
        OwnHosts::new(
            self.extra_allowed_host_names
                .iter()
                .chain([&machine])
                .map(String::as_str),
        )
    }
}

fn is_name(text: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    text.bytes().all(allowed)
}

#[cfg(test)]
mod tests {
    use axolotl_settings::Service;

    use super::*;
    use crate::config::ServeArgs;

    fn read(names: &[&str]) -> Result<OwnHosts, Vec<String>> {
        let config = ServeArgs::from_flags(&["--registry-hosts", &names.join(",")]);
        config
            .map(|config| config.own_hosts)
            .map_err(|faults| faults.lines)
    }

    #[test]
    fn only_ip_addresses_local_names_and_configured_names_are_allowed() {
        let hosts = read(&["", " Registry.Example "]).unwrap();
        for own in [
            "127.0.0.1:9090",
            "10.0.0.7",
            "[::1]:9090",
            "[::ffff:10.0.0.7]",
            "localhost:9090",
            "registry:9090",
            "registry.axolotl.svc:9090",
            "registry.axolotl.svc.cluster.local",
            "host.docker.internal:9090",
            "registry.example",
            "REGISTRY.example.:443",
        ] {
            assert!(hosts.matches_host_header(own), "{own}");
        }
        for foreign in [
            "",
            "evil.example:9090",
            "registry.example.evil.example",
            "127.0.0.1.evil.example",
            "localhost.evil.example",
            "notregistry.example",
        ] {
            assert!(!hosts.matches_host_header(foreign), "{foreign}");
        }
    }

    #[test]
    fn an_invalid_host_name_is_refused() {
        for wrong in ["https://registry.example", "registry.example:9090", "*"] {
            let faults = read(&[wrong]).unwrap_err();
            assert!(faults[0].starts_with("REGISTRY_HOSTS="), "{faults:?}");
        }
    }
}
