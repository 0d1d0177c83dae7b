//! Settings of a store in etcd, and of the replicas that share it.

use std::{ffi::OsString, net::SocketAddr, path::PathBuf};

use axolotl_registry::etcd::{EtcdAddress, EtcdSettings};
use axolotl_service::http_client::{ClientIdentity, Trust};
use clap::{Args, Subcommand, ValueEnum};
use reqwest::Url;
use rustix::system::uname;

use super::{Faults, SecretArgs};

/// Commands about a store in etcd.
#[derive(Debug, Subcommand)]
pub enum StoreCommand {
    /// Create the store for a new chain in etcd, and the authority key and admin token if they are missing.
    #[command(after_help = "Example:
  axolotl registry store init --store-url etcd://10.0.0.1,10.0.0.2,10.0.0.3/axolotl
Then copy authority_key and admin_token to every replica: see docs/replicas.md.")]
    Init(StoreCommandArgs),
    /// Move the store of a stopped registry from DATA_DIR to etcd, or back. The source is disabled.
    #[command(after_help = "Examples:
  axolotl registry store move --to etcd --store-url etcd://10.0.0.1,10.0.0.2,10.0.0.3/axolotl
  axolotl registry store move --to local --config registry.env    # then unset STORE_URL
If it is interrupted, run it again.")]
    Move {
        /// Where the store goes.
        #[arg(long, value_enum)]
        to: StoreHome,
        /// The store.
        #[command(flatten)]
        args: StoreCommandArgs,
    },
    /// Accept a store after etcd was restored from a snapshot. Nodes then reject the registry until `take-over`.
    Recover(StoreCommandArgs),
}

/// Where a store is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum StoreHome {
    /// At STORE_URL.
    Etcd,
    /// In DATA_DIR.
    Local,
}

/// Arguments of the commands about a store.
#[derive(Debug, Args)]
pub struct StoreCommandArgs {
    /// Where the store is.
    #[command(flatten)]
    pub store: StoreArgs,
    /// The data directory and the secrets.
    #[command(flatten)]
    pub secrets: SecretArgs,
}

/// Arguments about a store in etcd, as they were written.
#[derive(Debug, Args)]
pub struct StoreArgs {
    /// Store in etcd that replicas of the registry share: `etcd://host:2379,host:2379/prefix`, or `etcds://` for TLS. If unset,
    /// the store is in DATA_DIR.
    #[arg(long, env = "STORE_URL", value_name = "URL")]
    pub store_url: Option<String>,
    /// File with the CAs (PEM) of etcd's certificates [default: the system's].
    #[arg(long, env = "STORE_CA_FILE", value_name = "FILE")]
    pub store_ca_file: Option<OsString>,
    /// File with the client certificate (PEM) for etcd.
    #[arg(long, env = "STORE_CERT_FILE", value_name = "FILE")]
    pub store_cert_file: Option<OsString>,
    /// File with the key (PEM) of that certificate.
    #[arg(long, env = "STORE_KEY_FILE", value_name = "FILE")]
    pub store_key_file: Option<OsString>,
}

/// Arguments of a replica, as they were written.
#[derive(Debug, Args)]
pub struct ReplicaArgs {
    /// Where the store is.
    #[command(flatten)]
    pub store: StoreArgs,
    /// With STORE_URL: URL at which the other replicas reach this one [default: `https://HOSTNAME:TLS_PORT`, or else
    /// `http://BIND_ADDR:PORT`].
    #[arg(long, env = "REPLICA_URL", value_name = "URL")]
    pub replica_url: Option<String>,
}

/// Settings of a replica.
#[derive(Clone, Debug)]
pub struct ReplicaConfig {
    /// How to reach etcd.
    pub etcd: EtcdSettings,
    /// Where the other replicas reach this one.
    pub url: Url,
}

fn given(text: Option<&String>) -> Option<&str> {
    text.map(|text| text.trim()).filter(|text| !text.is_empty())
}

impl StoreArgs {
    /// Reads and checks the settings, which must name a store.
    ///
    /// # Errors
    /// Lists every fault.
    pub fn read_required(&self) -> Result<EtcdSettings, Faults> {
        let mut faults = Faults(Vec::new());
        match self.read(&mut faults) {
            Some(settings) if faults.0.is_empty() => return Ok(settings),
            None if faults.0.is_empty() => faults.add("STORE_URL is not set".to_owned()),
            _ => {}
        }
        Err(faults)
    }

    fn read(&self, faults: &mut Faults) -> Option<EtcdSettings> {
        let [ca, certificate, key] = [
            &self.store_ca_file,
            &self.store_cert_file,
            &self.store_key_file,
        ]
        .map(|file| file.as_ref().filter(|name| !name.is_empty()))
        .map(|file| file.map(PathBuf::from));
        let address = given(self.store_url.as_ref()).map(str::parse::<EtcdAddress>);
        let address = address.transpose();
        let address = address.map_err(|fault| faults.add(format!("STORE_URL: {fault}")));
        let address = address.ok()?;
        let has_files = ca.is_some() || certificate.is_some() || key.is_some();
        if has_files && !address.as_ref().is_some_and(EtcdAddress::uses_tls) {
            let fault = "STORE_CA_FILE, STORE_CERT_FILE and STORE_KEY_FILE need a STORE_URL that begins with etcds://";
            faults.add(fault.to_owned());
        }
        let trust = ca.map_or(Ok(Trust::System), |file| Trust::from_file(&file, |_| None));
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
            trust: trust.ok()?,
            identity: identity.ok()?,
        })
    }
}

impl ReplicaArgs {
    /// Reads and checks the settings; `None` for a registry with an embedded store, or when one is wrong.
    pub(super) fn read(
        &self,
        plain: Option<SocketAddr>,
        tls: Option<SocketAddr>,
        faults: &mut Faults,
    ) -> Option<ReplicaConfig> {
        let etcd = self.store.read(faults)?;
        if plain.iter().chain(&tls).any(|address| address.port() == 0) {
            faults.add("PORT, TLS_PORT: a replica needs fixed ports, not 0".to_owned());
        }
        let (scheme, address) = tls.map_or(("http", plain?), |tls| ("https", tls));
        let default = match address.ip().is_unspecified() {
            true => {
                let host = uname().nodename().to_string_lossy().into_owned();
                format!("{scheme}://{host}:{}", address.port())
            }
            false => format!("{scheme}://{address}"),
        };
        let text = given(self.replica_url.as_ref()).unwrap_or(&default);
        let fits = |url: &Url| ["http", "https"].contains(&url.scheme()) && url.path() == "/";
        let url = Url::parse(text).ok().filter(fits);
        if url.is_none() {
            faults.add(format!(
                "REPLICA_URL={text:?}: expected https://host:port or http://host:port"
            ));
        }
        Some(ReplicaConfig { etcd, url: url? })
    }
}
