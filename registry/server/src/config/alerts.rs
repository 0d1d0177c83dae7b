//! Settings of the alerts that the registry posts.

use std::path::PathBuf;

use axolotl_registry::alerts::{AlertSettings, book::Severity, message::AlertFormat};
use axolotl_service::{http_client::TlsTrust, user_file::value::comma_separated};
use axolotl_settings::{
    ConfigurationFaults,
    marks::{InputFileMark, NonEmptyMark, SecretMark, SecurityMark},
    value,
};
use clap::Args;
use reqwest::{NoProxy, Proxy, Url};

const SEVERITIES: [(&str, Severity); 3] = [
    ("info", Severity::Info),
    ("warning", Severity::Warning),
    ("critical", Severity::Critical),
];

/// Arguments about alerts.
#[derive(Debug, Args)]
pub struct AlertArgs {
    /// Webhook that receives alerts: `https://host/path` or `http://host:port/path`. If unset, none are sent.
    #[arg(long, env = "ALERT_WEBHOOK_URL", value_name = "URL")]
    #[arg(value_parser = value::expecting("http://host:port/path or https://host/path", parse_http_url), add = SecretMark)]
    pub alert_webhook_url: Option<Url>,
    /// File with a secret of 16 characters or more: alerts are signed with it (HMAC-SHA256, header `axolotl-signature`).
    #[arg(long, env = "ALERT_WEBHOOK_SECRET_FILE", value_name = "FILE")]
    #[arg(add = InputFileMark::File, add = SecurityMark, add = NonEmptyMark)]
    pub alert_webhook_secret_file: Option<PathBuf>,
    /// Format of the alerts: json, or slack for Slack-compatible webhooks.
    #[arg(long, env = "ALERT_WEBHOOK_FORMAT", default_value = "json")]
    #[arg(value_parser = value::choice(&[("json", AlertFormat::Json), ("slack", AlertFormat::Slack)]))]
    pub alert_webhook_format: AlertFormat,
    /// Minimum severity that is sent: info, warning or critical.
    #[arg(
        long = "alert-webhook-severity",
        env = "ALERT_WEBHOOK_SEVERITY",
        default_value = "warning"
    )]
    #[arg(value_parser = value::choice(&SEVERITIES))]
    #[arg(id = "alert_webhook_severity", value_name = "ALERT_WEBHOOK_SEVERITY")]
    pub alert_webhook_min_severity: Severity,
    /// File with the CAs (PEM) of the receiver or an intercepting proxy [default: the system's, or else Mozilla's].
    #[arg(long, env = "ALERT_WEBHOOK_CA_FILE", value_name = "FILE")]
    #[arg(add = InputFileMark::File, add = NonEmptyMark)]
    pub alert_webhook_ca_file: Option<PathBuf>,
    /// Proxy for alerts to an https receiver and for BACKUP_URL, such as http://proxy:3128. No other traffic uses it.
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
    pub fn read_required(&self) -> Result<AlertSettings, ConfigurationFaults> {
        if self.alert_webhook_url.is_none() {
            return Err(ConfigurationFaults::one("ALERT_WEBHOOK_URL is not set"));
        }
        ConfigurationFaults::collect(|faults| self.read(faults))
    }

    /// Reads the proxy. A fault does not repeat its address, which may hold a password.
    fn proxy(&self, faults: &mut ConfigurationFaults) -> Option<Proxy> {
        let proxy = Proxy::https(self.https_proxy.as_deref()?);
        let proxy = proxy.map_err(|_| faults.add("HTTPS_PROXY: expected http://host:port"));
        let exceptions = comma_separated(self.no_proxy.as_deref().unwrap_or_default());
        Some(proxy.ok()?.no_proxy(NoProxy::from_string(&exceptions)))
    }

    /// Reads and checks the settings. Returns `None` if alerts are off or a setting is invalid.
    pub(super) fn read(&self, faults: &mut ConfigurationFaults) -> Option<AlertSettings> {
        let secret = faults.content(
            "ALERT_WEBHOOK_SECRET_FILE",
            self.alert_webhook_secret_file.as_deref(),
        );
        let url = self.alert_webhook_url.clone()?;
        let ca = self.alert_webhook_ca_file.as_deref();
        let trust = ca.map_or(Ok(TlsTrust::System), |file| {
            TlsTrust::from_file(file, |_| None)
        });

        Some(AlertSettings {
            test_delay_divisor: 1,
            webhook_url: url,
            signing_secret: secret,
            proxy: self.proxy(faults),
            trusted_cas: faults.check("ALERT_WEBHOOK_CA_FILE", trust)?,
            format: self.alert_webhook_format,
            min_severity: self.alert_webhook_min_severity,
        })
    }
}

fn parse_http_url(text: &str) -> Option<Url> {
    Url::parse(text)
        .ok()
        .filter(|url| ["http", "https"].contains(&url.scheme()) && url.has_host())
}
