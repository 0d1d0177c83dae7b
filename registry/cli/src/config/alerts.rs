//! Settings of the alerts that the registry posts.

use std::path::{Path, PathBuf};

use axolotl_registry::{
    alerts::{AlertSettings, book::Severity, message::Format},
    authority::read_bearer_token,
};
use axolotl_service::{bearer::BearerToken, http_client::Trust};
use clap::{Args, Subcommand};
use reqwest::{NoProxy, Proxy, Url};

use super::Faults;

/// What to do about alerts.
#[derive(Debug, Subcommand)]
pub enum AlertsCommand {
    /// Send a test alert to ALERT_WEBHOOK_URL, and report whether the receiver accepted it.
    #[command(after_help = "Examples:
  axolotl registry alerts test --config chain.toml
  docker exec registry axolotl registry alerts test    # with the container's settings")]
    Test(Box<AlertArgs>),
}

/// Arguments about alerts, as they were written.
#[derive(Debug, Args)]
pub struct AlertArgs {
    /// Webhook that receives alerts: `https://host/path` or `http://host:port/path`. If unset, none are sent.
    #[arg(long, env = "ALERT_WEBHOOK_URL", value_name = "URL")]
    pub alert_webhook_url: Option<String>,
    /// File with a secret of 16 characters or more: alerts are signed with it (HMAC-SHA256, header `axolotl-signature`).
    #[arg(long, env = "ALERT_WEBHOOK_SECRET_FILE", value_name = "FILE")]
    pub alert_webhook_secret_file: Option<PathBuf>,
    /// Format of the alerts: json, or slack for Slack-compatible webhooks.
    #[arg(long, env = "ALERT_WEBHOOK_FORMAT", default_value = "json")]
    pub alert_webhook_format: String,
    /// Minimum severity that is sent: info, warning or critical.
    #[arg(long, env = "ALERT_WEBHOOK_SEVERITY", default_value = "warning")]
    pub alert_webhook_severity: String,
    /// File with the CAs (PEM) of the receiver or an intercepting proxy [default: the system's, or else Mozilla's].
    #[arg(long, env = "ALERT_WEBHOOK_CA_FILE", value_name = "FILE")]
    pub alert_webhook_ca_file: Option<PathBuf>,
    /// Proxy for alerts to an https receiver, such as http://proxy:3128. No other traffic uses it.
    #[arg(long, env = "HTTPS_PROXY", value_name = "URL")]
    pub https_proxy: Option<String>,
    /// Hosts that are reached without HTTPS_PROXY, separated by commas.
    #[arg(long, env = "NO_PROXY", value_name = "HOSTS")]
    pub no_proxy: Option<String>,
}

impl AlertArgs {
    /// Reads and checks the settings, which must name a receiver.
    ///
    /// # Errors
    /// Lists every fault.
    pub fn read_required(&self) -> Result<AlertSettings, Faults> {
        let mut faults = Faults(Vec::new());
        match self.read(&mut faults) {
            Some(settings) if faults.0.is_empty() => return Ok(settings),
            None if faults.0.is_empty() => faults.add("ALERT_WEBHOOK_URL is not set".to_owned()),
            _ => {}
        }
        Err(faults)
    }

    fn trust(&self, faults: &mut Faults) -> Option<Trust> {
        let Some(file) = &self.alert_webhook_ca_file else {
            return Some(Trust::System);
        };
        let trust = Trust::from_file(file, |_| None);
        trust
            .map_err(|fault| faults.add(format!("ALERT_WEBHOOK_CA_FILE: {fault}")))
            .ok()
    }

    /// Reads the proxy. A fault does not repeat its address, which may hold a password.
    fn proxy(&self, faults: &mut Faults) -> Option<Proxy> {
        let proxy = Proxy::https(self.https_proxy.as_deref()?);
        let proxy =
            proxy.map_err(|_| faults.add("HTTPS_PROXY: expected http://host:port".to_owned()));
        Some(
            proxy
                .ok()?
                .no_proxy(self.no_proxy.as_deref().and_then(NoProxy::from_string)),
        )
    }

    /// Reads and checks the settings; `None` when no alerts are wanted or one of them is wrong.
    pub(super) fn read(&self, faults: &mut Faults) -> Option<AlertSettings> {
        let formats = [("json", Format::Json), ("slack", Format::Slack)];
        let format = faults.choice("ALERT_WEBHOOK_FORMAT", &self.alert_webhook_format, &formats);
        let severities = [
            ("info", Severity::Info),
            ("warning", Severity::Warning),
            ("critical", Severity::Critical),
        ];
        let severity = &self.alert_webhook_severity;
        let least = faults.choice("ALERT_WEBHOOK_SEVERITY", severity, &severities);
        let secret = self.alert_webhook_secret_file.as_deref();
        let secret = secret.filter(|path| !path.as_os_str().is_empty());
        let secret = secret.and_then(|path| secret_in(path, faults));
        let url = self.alert_webhook_url.as_deref().map(str::trim);
        let url = url.filter(|url| !url.is_empty())?;
        Some(AlertSettings {
            timer_divisor: 1,
            url: address(url, faults)?,
            secret,
            proxy: self.proxy(faults),
            trust: self.trust(faults)?,
            format: format?,
            least: least?,
        })
    }
}

fn secret_in(path: &Path, faults: &mut Faults) -> Option<BearerToken> {
    let read = read_bearer_token(path);
    match &read {
        Ok(Some(_)) => {}
        Ok(None) => faults.add(format!(
            "ALERT_WEBHOOK_SECRET_FILE={}: there is no such file; write the secret that the receiver knows into it",
            path.display()
        )),
        Err(error) => faults.add(format!("ALERT_WEBHOOK_SECRET_FILE: {error}")),
    }
    read.ok().flatten()
}

/// Reads the address. A fault does not repeat it: it may hold a secret.
fn address(text: &str, faults: &mut Faults) -> Option<Url> {
    let fits = |url: &Url| ["http", "https"].contains(&url.scheme()) && url.has_host();
    let url = Url::parse(text).ok().filter(fits);
    if url.is_none() {
        let fault = "ALERT_WEBHOOK_URL: expected http://host:port/path or https://host/path";
        faults.add(fault.to_owned());
    }
    url
}
