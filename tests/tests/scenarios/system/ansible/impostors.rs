//! A compromised gateway takes the ports of its machine's stopped registry and etcd, and must be sent no request.

use anyhow::{Context, ensure};

use super::{eventually, site::Site};

const PORTS: [u16; 3] = [9443, 2379, 2380];
/// Logs each failed handshake, and each request.
const SERVE: &str = "tail -f /dev/null | openssl s_server -naccept 1000 -accept $0 -cert /etc/axolotl/gateway/tls.pem 2>&1";

pub(super) async fn are_refused(site: &Site<'_>) -> anyhow::Result<()> {
    let (bed, active) = (site.bed, site.registry().await?);
    // A replica that starts asks etcd's members in this order.
    let (machine, others) = site.machines.split_first().context("no machines")?;
    let is_standby = |other: &&u8| !active.contains(&format!("10.0.0.{other}:"));
    let standby = others.iter().find(is_standby).context("no standby")?;
    let mut script = "systemctl stop axolotl-registry axolotl-etcd\n".to_owned();
    for port in PORTS {
        script += &format!(
            "systemd-run --unit=impostor-{port} --uid=axolotl-gateway --collect -p StandardOutput=file:/run/impostor-{port} sh -c '{}' {port}\n",
            SERVE.replace('$', "$$")
        );
    }
    bed.run(*machine, &script).await?;
    bed.run(*standby, "systemctl restart axolotl-registry")
        .await?;

    let ask = format!(
        "! axolotl status --registry https://10.0.0.{machine}:9443 --config hosts.site/axolotl.toml 2>&1"
    );
    eventually("the operator's refusal", async || {
        let said = bed.operator(&ask).await?;
        ensure!(said.contains("belongs to another service"), "{said}");
        Ok(())
    })
    .await?;
    for port in PORTS {
        eventually(&format!("a refused handshake on port {port}"), async || {
            let log = bed
                .run(*machine, &format!("cat /run/impostor-{port}"))
                .await?;
            ensure!(log.contains("alert"), "{log}");
            Ok(())
        })
        .await?;
    }
    let logs = bed
        .run(*machine, "systemctl stop 'impostor-*'; cat /run/impostor-*")
        .await?;
    ensure!(
        !logs.contains("HTTP/"),
        "a request reached the impostor: {logs}"
    );
    bed.run(*machine, "systemctl start axolotl-etcd axolotl-registry")
        .await?;
    eventually("a healthy site", || site.is_healthy()).await
}
