//! Debian's Prometheus on the member's own computer, with the supplied files.
//!
//! Soak runs keep the delays of the rules. Other runs shorten them, and keep their order.

use std::{fs, time::Duration};

use anyhow::{Context, ensure};
use axolotl_tests::{binaries, machines::Machines, soak, wait};
use serde_json::Value;

use super::consortium::{OPERATOR, TIMEOUT};

/// The time within which the manual promises an alert.
const ALERT_TIME: Duration = Duration::from_mins(5);
const POLL: Duration = Duration::from_secs(2);
const SHORTER: [(&str, &str); 4] = [
    ("_interval: 10s", "_interval: 2s"),
    ("for: 20s", "for: 4s"),
    ("for: 180s", "for: 30s"),
    ("for: 210s", "for: 40s"),
];

/// Returns for how long a machine is off during a routine reboot.
pub(super) fn reboot_time() -> Duration {
    Duration::from_secs(if soak() { 150 } else { 15 })
}

pub(super) struct Prometheus<'a>(pub(super) &'a Machines);

impl<'a> Prometheus<'a> {
    /// Starts it for the nodes and gateways of these machines, and waits until all is quiet.
    pub(super) async fn start(
        machines: &'a Machines,
        nodes: &[u8],
        gateways: &[u8],
    ) -> anyhow::Result<Self> {
        let targets = |numbers: &[u8], port: u16| {
            let addresses = numbers
                .iter()
                .map(|number| format!("10.0.0.{number}:{port}"));
            format!("{:?}", Vec::from_iter(addresses))
        };
        let (nodes_here, gateways_here) = (targets(nodes, 8080), targets(gateways, 8545));
        let mut changes = vec![
            (r#"["10.0.0.4:8080", "10.0.0.5:8080"]"#, nodes_here.as_str()),
            (
                r#"["10.0.0.4:8545", "10.0.0.5:8545"]"#,
                gateways_here.as_str(),
            ),
            ("    scheme: https\n    tls_config: {ca_file: ca.pem}\n", ""),
        ];
        changes.extend(SHORTER.into_iter().filter(|_| !soak()));

        for name in ["member-prometheus.yml", "member-rules.yml"] {
            let supplied = binaries::repository().join("docker/monitoring").join(name);
            let mut text = fs::read_to_string(supplied)?;
            for (from, into) in &changes {
                text = text.replace(from, into);
            }
            fs::write(machines.home_of(OPERATOR).join(name), text)?;
        }
        let serve = "exec prometheus --config.file=member-prometheus.yml --storage.tsdb.path=tsdb --log.level=warn";
        machines.launch(OPERATOR, "prometheus", serve)?;

        let prometheus = Self(machines);
        wait::until_polling("all targets to be read", TIMEOUT, POLL, async || {
            let answering = prometheus.query("up == 1").await?;
            ensure!(
                answering.len() == nodes.len() + gateways.len(),
                "{answering:?}"
            );
            Ok(())
        })
        .await?;
        Ok(prometheus)
    }

    /// Returns the labels of the series that an expression selects.
    async fn query(&self, expression: &str) -> anyhow::Result<Vec<Value>> {
        let ask = format!(
            "curl --silent --fail --data-urlencode 'query={expression}' http://127.0.0.1:9090/api/v1/query"
        );
        let answer: Value = serde_json::from_str(&self.0.run(OPERATOR, &ask).await?)?;
        let series = answer["data"]["result"].as_array().context("no series")?;
        Ok(series.iter().map(|one| one["metric"].clone()).collect())
    }

    /// Checks that exactly these alerts have ever fired, each once.
    async fn ensure_fired(&self, expected: &[&str]) -> anyhow::Result<()> {
        let fired = self
            .query(r#"max_over_time(ALERTS{alertstate="firing"}[1h])"#)
            .await?;
        let names = Vec::from_iter(fired.iter().map(|labels| &labels["alertname"]));
        ensure!(names == expected, "fired: {fired:?}");
        Ok(())
    }

    /// Waits until an alert fires, and no other is pending that could follow it.
    pub(super) async fn expect_only(&self, name: &str) -> anyhow::Result<()> {
        wait::until_polling(name, ALERT_TIME, POLL, async || {
            let open = self.query("ALERTS").await?;
            let is_it =
                |labels: &Value| labels["alertname"] == name && labels["alertstate"] == "firing";
            ensure!(matches!(&open[..], [only] if is_it(only)), "open: {open:?}");
            Ok(())
        })
        .await?;
        self.ensure_fired(&[name]).await
    }

    /// Waits until no alert is pending or firing. Then checks that only these have fired.
    pub(super) async fn expect_quiet_after(&self, fired: &[&str]) -> anyhow::Result<()> {
        wait::until_polling("all alerts to end", TIMEOUT, POLL, async || {
            let open = self.query("ALERTS").await?;
            ensure!(open.is_empty(), "open: {open:?}");
            Ok(())
        })
        .await?;
        self.ensure_fired(fired).await
    }
}
