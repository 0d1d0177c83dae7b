//! Who may use JSON-RPC, and its bounds that users may want to change.

use std::{ffi::OsString, fmt, path::Path, str::FromStr, time::Duration};

use axolotl_rpc::RpcLimits;
use axolotl_service::{
    rpc_access::{AllowedMethods, RpcAccess},
    tls::ServerTls,
};
use clap::Args;

use super::{Faults, Given, SettingFault, Span, ValueFault, checks};

/// Below this time, searches would end before they begin: part of it is kept for writing the answer.
const MIN_CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Bytes for other answers while the largest one is sent.
const OTHER_ANSWERS_BYTES: usize = 16 << 20;

/// Bounds of JSON-RPC.
#[derive(Args, Clone, Debug)]
pub(super) struct RpcArgs {
    /// Timeout per JSON-RPC call; a log query, trace or simulation that exceeds it returns an error.
    #[arg(long, env = "RPC_TIMEOUT", default_value = "5s")]
    rpc_timeout: Given<Span>,
    /// Maximum JSON-RPC response size in MiB; the node may buffer another 16 MiB of other responses.
    #[arg(long, env = "RPC_MAX_ANSWER_MIB", default_value = "32")]
    rpc_max_answer_mib: Given<u16>,
    /// Maximum number of logs per response.
    #[arg(long, env = "RPC_MAX_LOGS", default_value = "10000")]
    rpc_max_logs: Given<usize>,
    /// Maximum block range of a log query; if unset, limited only by RPC_TIMEOUT.
    #[arg(long, env = "RPC_MAX_LOG_BLOCKS")]
    rpc_max_log_blocks: Option<Given<u64>>,
    /// File with the token that JSON-RPC clients must send as `Authorization: Bearer …`; if unset, no token is
    /// required. A gateway in front of this node needs the same file.
    #[arg(long, env = "RPC_TOKEN_FILE")]
    rpc_token_file: Option<OsString>,
    /// File with the secret for Engine API style JSON Web Tokens (HS256, 32 bytes in hex), which JSON-RPC then also
    /// accepts.
    #[arg(long, env = "RPC_JWT_SECRET_FILE")]
    rpc_jwt_secret_file: Option<OsString>,
    /// Allowed JSON-RPC methods, comma-separated: full names, prefixes such as `eth_`, or `*` for all. A gateway in
    /// front of this node needs `eth_` and `axolotl_status`.
    #[arg(long, env = "RPC_METHODS", default_value = "*")]
    rpc_methods: Given<AllowedMethods>,
    /// TLS certificate file (PEM, followed by any intermediates); enables HTTPS for JSON-RPC. Reloaded without a
    /// restart.
    #[arg(long, env = "TLS_CERT_FILE")]
    tls_cert_file: Option<OsString>,
    /// TLS private key file (PEM).
    #[arg(long, env = "TLS_KEY_FILE")]
    tls_key_file: Option<OsString>,
}

/// Reads the secret in a file, if one is named; `None` when it is wrong.
fn secret<T>(name: &'static str, file: Option<&OsString>, faults: &mut Faults) -> Option<Option<T>>
where
    T: FromStr,
    T::Err: fmt::Display,
{
    let Some(file) = file.filter(|file| !file.is_empty()) else {
        return Some(None);
    };
    let read = checks::read_secret(name, Path::new(file));
    read.map_err(|fault| faults.0.push(fault)).ok().map(Some)
}

impl RpcArgs {
    /// Reads who may call, and what; `None` when a value or a file is wrong.
    pub(super) fn access(&self, faults: &mut Faults) -> Option<RpcAccess> {
        let methods = faults.take("RPC_METHODS", &self.rpc_methods);
        let token = secret("RPC_TOKEN_FILE", self.rpc_token_file.as_ref(), faults);
        let jwt = secret(
            "RPC_JWT_SECRET_FILE",
            self.rpc_jwt_secret_file.as_ref(),
            faults,
        );
        Some(RpcAccess {
            token: token?,
            jwt: jwt?,
            methods: methods?,
        })
    }

    /// Reads the certificate, if one is named.
    pub(super) fn tls(&self, faults: &mut Faults) -> Option<ServerTls> {
        let (certificate, key) = (self.tls_cert_file.as_deref(), self.tls_key_file.as_deref());
        ServerTls::from_settings(certificate, key).unwrap_or_else(|fault| {
            let detail = fault.to_string();
            faults.0.push(SettingFault::Certificate { detail });
            None
        })
    }

    /// Checks the values; `None` when one is wrong.
    pub(super) fn limits(&self, faults: &mut Faults) -> Option<RpcLimits> {
        let a_count = "a whole number above 0";
        let timeout = faults.take("RPC_TIMEOUT", &self.rpc_timeout);
        if timeout.is_some_and(|span| span.0 < MIN_CALL_TIMEOUT) {
            let fault = ValueFault::Expected("a time from 2s to 24h");
            faults
                .0
                .push(fault.of("RPC_TIMEOUT", &self.rpc_timeout.text));
        }
        let answer = faults.expect("RPC_MAX_ANSWER_MIB", &self.rpc_max_answer_mib, a_count);
        let logs = faults.expect("RPC_MAX_LOGS", &self.rpc_max_logs, a_count);
        let blocks = self.rpc_max_log_blocks.as_ref();
        let blocks = blocks.filter(|given| !given.text.is_empty());
        let blocks = blocks.map(|given| faults.expect("RPC_MAX_LOG_BLOCKS", given, a_count));
        for (name, is_zero) in [
            ("RPC_MAX_ANSWER_MIB", answer == Some(0)),
            ("RPC_MAX_LOGS", logs == Some(0)),
            ("RPC_MAX_LOG_BLOCKS", blocks == Some(Some(0))),
        ] {
            faults.check(!is_zero, || ValueFault::Zero.of(name, "0"));
        }
        let defaults = RpcLimits::default();
        let (call_timeout, max_response_bytes) = (timeout?.0, usize::from(answer?) << 20);
        Some(RpcLimits {
            call_timeout,
            request_timeout: defaults.request_timeout.max(call_timeout),
            max_response_bytes,
            max_answers_bytes: max_response_bytes + OTHER_ANSWERS_BYTES,
            max_logs: logs?,
            max_log_blocks: match blocks {
                Some(blocks) => blocks?,
                None => defaults.max_log_blocks,
            },
            ..defaults
        })
    }
}
