//! Settings of a store in etcd, and of the replicas that share it.

use std::{net::SocketAddr, path::PathBuf};

use axolotl_registry::etcd::{EtcdAddress, EtcdSettings};
use axolotl_service::http_client::{ClientIdentity, TlsTrust};
use axolotl_settings::{
    ConfigurationFaults,
    marks::{HelmValueMark, InputFileMark, UnusedByLauncherMark},
    value,
};
use clap::Args;
use reqwest::Url;
use rustix::system::uname;

/// Arguments about a store in etcd.
#[derive(Debug, Args)]
pub struct StoreArgs {
    /// Store in etcd that replicas of the registry share: `etcd://host:2379,host:2379/prefix`, or `etcds://` for TLS. If unset,
    /// the store is in DATA_DIR.
    #[arg(long, env = "STORE_URL", value_name = "URL")]
    #[arg(add = UnusedByLauncherMark::REPLICAS, add = HelmValueMark("registry.etcd"))]
    pub store_url: Option<EtcdAddress>,
    /// File with the CAs (PEM) of etcd's certificates [default: the system's].
    #[arg(long, env = "STORE_CA_FILE", value_name = "FILE")]
    #[arg(value_parser = value::optional_path(), add = InputFileMark::File, add = UnusedByLauncherMark::REPLICAS, add = HelmValueMark("registry.etcd.tlsSecret"))]
    pub store_ca_file: Option<PathBuf>,
    /// File with the client certificate (PEM) for etcd.
    #[arg(long, env = "STORE_CERT_FILE", value_name = "FILE")]
    #[arg(value_parser = value::optional_path(), add = InputFileMark::File, add = UnusedByLauncherMark::REPLICAS, add = HelmValueMark("registry.etcd.tlsSecret"))]
    pub store_cert_file: Option<PathBuf>,
    /// File with the key (PEM) of that certificate.
    #[arg(long, env = "STORE_KEY_FILE", value_name = "FILE")]
    #[arg(value_parser = value::optional_path(), add = InputFileMark::File, add = UnusedByLauncherMark::REPLICAS, add = HelmValueMark("registry.etcd.tlsSecret"))]
    pub store_key_file: Option<PathBuf>,
}

/// Arguments of a replica.
#[derive(Debug, Args)]
pub struct ReplicaArgs {
    /// Where the store is.
    #[command(flatten)]
    pub store: StoreArgs,
    /// With STORE_URL: URL at which the other replicas reach this one [default: `https://HOSTNAME:TLS_PORT`, or else
    /// `http://BIND_ADDR:PORT`].
    #[arg(long, env = "REPLICA_URL", value_name = "URL")]
    #[arg(add = UnusedByLauncherMark::REPLICAS, add = HelmValueMark("registry.replicas"))]
    pub replica_url: Option<String>,
}

/// Settings of a replica.
#[derive(Clone, Debug)]
pub struct ReplicaConfig {
    /// How to reach etcd.
    pub etcd: EtcdSettings,
    /// Where the other replicas reach this one.
    pub advertised_url: Url,
}

impl StoreArgs {
    /// Reads and checks the settings, which must name a store.
    ///
    /// # Errors
    /// Lists every fault.
    pub fn read_required(&self) -> Result<EtcdSettings, ConfigurationFaults> {
        if self.store_url.is_none() {
            return Err(ConfigurationFaults::one("STORE_URL is not set"));
        }
        ConfigurationFaults::collect(|faults| self.read(faults))
    }

    fn read(&self, faults: &mut ConfigurationFaults) -> Option<EtcdSettings> {
        let [ca, certificate, key] = [
            &self.store_ca_file,
            &self.store_cert_file,
            &self.store_key_file,
        ]
        .map(|file| file.clone().filter(|name| !name.as_os_str().is_empty()));

        let address = self.store_url.clone();
        let has_files = ca.is_some() || certificate.is_some() || key.is_some();
        if has_files && !address.as_ref().is_some_and(EtcdAddress::uses_tls) {
            let fault = "STORE_CA_FILE, STORE_CERT_FILE and STORE_KEY_FILE need a STORE_URL that begins with etcds://";
            faults.conflict(&["STORE_URL"], fault);
        }

        // Record the faults of all files before returning for any of them.
        let trust = ca.map_or(Ok(TlsTrust::System), |file| {
            TlsTrust::from_file_reloading(file, |_| None)
        });
        let trust = trust.map_err(|fault| faults.add(format!("STORE_CA_FILE: {fault}")));
        let identity = match (certificate, key) {
            (None, None) => Ok(None),
            (Some(certificate), Some(key)) => ClientIdentity::from_files(certificate, key)
                .map(Some)
                .map_err(|fault| fault.to_string()),
            _ => Err("set both, or neither".to_owned()),
        };
        let identity = identity
            .map_err(|fault| faults.add(format!("STORE_CERT_FILE, STORE_KEY_FILE: {fault}")));

        Some(EtcdSettings {
            address: address?,
            trusted_cas: trust.ok()?.for_etcd(),
            identity: identity.ok()?,
        })
    }
}

impl ReplicaArgs {
    /// Reads and checks the settings. Returns `None` if the store is embedded, or a setting is
    /// invalid.
    pub(super) fn read(
        &self,
        plain: SocketAddr,
        tls: Option<SocketAddr>,
        faults: &mut ConfigurationFaults,
    ) -> Option<ReplicaConfig> {
        let etcd = self.store.read(faults)?;

        let has_ephemeral_port = plain.port() == 0 || tls.is_some_and(|tls| tls.port() == 0);
        if has_ephemeral_port {
            faults.add("PORT, TLS_PORT: a replica needs fixed ports, not 0");
        }

        let (scheme, address) = tls.map_or(("http", plain), |tls| ("https", tls));
        let default_url = if address.ip().is_unspecified() {
            let host = uname().nodename().to_string_lossy().into_owned();
            format!("{scheme}://{host}:{}", address.port())
        } else {
            format!("{scheme}://{address}")
        };

        let text = self.replica_url.as_deref().unwrap_or(&default_url);
        let is_valid = |url: &Url| ["http", "https"].contains(&url.scheme()) && url.path() == "/";
        let url = Url::parse(text).ok().filter(is_valid);
        if url.is_none() {
            faults.add(format!(
                "REPLICA_URL={text:?}: expected https://host:port or http://host:port"
            ));
        }
        Some(ReplicaConfig {
            etcd,
            advertised_url: url?,
        })
    }
}
