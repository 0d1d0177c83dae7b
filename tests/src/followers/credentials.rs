//! One certificate and one list of tokens for all JSON-RPC ports of a cluster.

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
};

use axolotl_client::{http::rpc_client, json_rpc::JsonRpcClient};
use axolotl_common::crypto::random_bytes;
use axolotl_service::{http_client::TlsTrust, rpc_access::read_client_token};
use tempfile::NamedTempFile;

use crate::{Cluster, cluster::CALL};

const CERTIFICATE: &str = "rpc-cert.pem";
const KEY: &str = "rpc-key.pem";
const TOKENS: &str = "rpc.tokens";
const FOLLOWER_TOKEN: &str = "follower.token";

/// The files. The first token, which tests and gateways send, may call everything; the second is that of followers.
pub struct Credentials {
    directory: PathBuf,
    own_secret: String,
    follower_secret: String,
}

impl Credentials {
    /// The methods of the followers' token at first: blocks, and what followers forward.
    pub const FOLLOWER_METHODS: &str = "axolotl_sync,eth_,txpool_";

    /// Writes the files into a cluster's directory.
    ///
    /// # Errors
    /// When they cannot be written.
    pub fn create(cluster: &Cluster) -> anyhow::Result<Self> {
        let secret = || {
            let bytes: [u8; 32] = random_bytes();
            alloy_primitives::hex::encode(bytes)
        };
        let this = Self {
            directory: cluster.home().to_owned(),
            own_secret: secret(),
            follower_secret: secret(),
        };
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
        fs::write(this.path(CERTIFICATE), made.cert.pem())?;
        this.replace(KEY, &made.signing_key.serialize_pem())?;
        this.replace(FOLLOWER_TOKEN, &this.follower_secret)?;
        this.allow_followers(Self::FOLLOWER_METHODS)?;
        Ok(this)
    }

    /// Limits the followers' token to these methods.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn allow_followers(&self, methods: &str) -> anyhow::Result<()> {
        let (own, follower) = (&self.own_secret, &self.follower_secret);
        let lines = format!("test {own} *\nfollower {follower} {methods}\n");
        self.replace(TOKENS, &lines)
    }

    /// Revokes the followers' token.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn revoke_followers(&self) -> anyhow::Result<()> {
        self.replace(TOKENS, &format!("test {} *\n", self.own_secret))
    }

    /// Writes a private file at once, since servers reload it.
    fn replace(&self, name: &str, text: &str) -> anyhow::Result<()> {
        let mut file = NamedTempFile::new_in(&self.directory)?;
        file.write_all(text.as_bytes())?;
        file.persist(self.path(name))?;
        Ok(())
    }

    fn path(&self, name: &str) -> String {
        self.directory.join(name).display().to_string()
    }

    /// Returns the path of the certificate, which is its own CA.
    pub fn certificate(&self) -> String {
        self.path(CERTIFICATE)
    }

    /// Returns the path of the list of tokens.
    pub fn tokens(&self) -> String {
        self.path(TOKENS)
    }

    /// Returns the path of the file that holds the followers' token alone.
    pub fn follower_token(&self) -> String {
        self.path(FOLLOWER_TOKEN)
    }

    /// Returns the URL of a port, with the followers' token in it.
    pub fn follower_url(&self, port: u16) -> String {
        format!("https://follower:{}@127.0.0.1:{port}", self.follower_secret)
    }

    /// Returns the settings of a node that requires TLS and a token.
    pub fn server_settings(&self) -> Vec<(String, String)> {
        let files = [
            ("TLS_CERT_FILE", CERTIFICATE),
            ("TLS_KEY_FILE", KEY),
            ("RPC_TOKEN_FILE", TOKENS),
        ];
        files
            .map(|(name, file)| (name.to_owned(), self.path(file)))
            .into()
    }

    /// Returns a client of a port that may call everything.
    ///
    /// # Errors
    /// When the files cannot be read.
    pub fn client(&self, port: u16) -> anyhow::Result<JsonRpcClient> {
        let trust = TlsTrust::from_file(Path::new(&self.certificate()), |_| None)?;
        let token = read_client_token(Path::new(&self.tokens()))?;
        let url = format!("https://127.0.0.1:{port}");
        rpc_client(&url, trust, Some(&token), CALL)
    }
}
