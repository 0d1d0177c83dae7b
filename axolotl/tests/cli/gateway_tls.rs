//! A gateway with a certificate, asked by the commands and by clients that do not fit.

use std::{
    net::SocketAddr,
    path::PathBuf,
    process::Stdio,
    time::{Duration, SystemTime},
};

use rcgen::{CertificateParams, KeyPair};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines},
    net::TcpStream,
    process::{Child, ChildStderr},
    time::timeout,
};

use crate::tool::{Home, axolotl};

/// Longest wait for a line of the log, or for an answer.
const DEADLINE: Duration = Duration::from_secs(20);

/// Writes a certificate that is valid for so many more days, and its key. It is for another name than the address at which
/// the gateway listens.
fn issue(home: &Home, days: i64) -> [PathBuf; 2] {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(["gateway.example".to_owned()]).unwrap();
    let (now, span) = (
        SystemTime::now(),
        Duration::from_secs(days.unsigned_abs() * 86_400),
    );
    params.not_after = if days < 0 { now - span } else { now + span }.into();
    let certificate = params.self_signed(&key).unwrap().pem();
    [
        home.write("cert.pem", &certificate),
        home.write("key.pem", &key.serialize_pem()),
    ]
}

/// The program, which ends with it.
struct Gateway {
    _process: Child,
    log: Lines<BufReader<ChildStderr>>,
}

impl Gateway {
    /// Starts a gateway whose certificate is valid for so many more days.
    fn start(home: &Home, days: i64) -> Self {
        let [certificate, key] = issue(home, days);
        let mut command = home.command(axolotl());
        command.args(["gateway", "--port", "0", "--nodes", "http://127.0.0.1:1"]);
        command.arg("--tls-cert-file").arg(certificate);
        command.arg("--tls-key-file").arg(key);
        let mut process = command.stderr(Stdio::piped()).spawn().unwrap();
        let log = BufReader::new(process.stderr.take().unwrap()).lines();
        Self {
            _process: process,
            log,
        }
    }

    /// Returns the address at which it listens.
    async fn address(&mut self) -> SocketAddr {
        let line = self.logs("https://").await;
        let (_, address) = line.split_once("https://").unwrap();
        let address = address.split_whitespace().next().unwrap();
        address.parse().unwrap()
    }

    /// Returns the next line of the log with this part.
    async fn logs(&mut self, part: &str) -> String {
        let mut others = Vec::new();
        let found = async {
            while let Some(line) = self.log.next_line().await.unwrap() {
                if line.contains(part) {
                    return Some(line);
                }
                others.push(line);
            }
            None
        };
        let found = timeout(DEADLINE, found).await.ok().flatten();
        found.unwrap_or_else(|| panic!("no {part:?} in {others:#?}"))
    }
}

/// The beginning of a connection by TLS 1.1 (RFC 4346): version, random, no session, one cipher suite, no compression.
fn old_hello() -> Vec<u8> {
    let hello = [&[3, 2][..], &[7; 32], &[0, 0, 2, 0, 47, 1, 0]].concat();
    let length = u8::try_from(hello.len()).unwrap();
    let head = [22, 3, 1, 0, length + 4, 1, 0, 0, length];
    [&head[..], &hello].concat()
}

#[tokio::test]
async fn a_certificate_mismatch_is_refused_with_a_clear_message() {
    let home = Home::new();
    let mut gateway = Gateway::start(&home, 365);
    let address = gateway.address().await;

    let health = format!("health --http-port {}", address.port());
    assert_eq!(
        home.json(&health).await["url"],
        format!("https://{address}/livez")
    );
    let plain = format!("block --rpc http://{address}");
    home.fail(
        &plain,
        1,
        &[
            "this port speaks TLS; call it with https://",
            "Check the address in --rpc",
        ],
    )
    .await;
    let stranger = format!("block --rpc https://{address}");
    home.fail(
        &stranger,
        1,
        &["a CA that is not trusted here", "SSL_CERT_FILE"],
    )
    .await;

    let mut old = TcpStream::connect(address).await.unwrap();
    old.write_all(&old_hello()).await.unwrap();
    let mut alert = Vec::new();
    let read = timeout(DEADLINE, old.read_to_end(&mut alert)).await;
    read.expect("an end").unwrap();
    assert_eq!(alert.first(), Some(&21), "an alert: {alert:?}");
    gateway.logs("no TLS later than 1.1; update it").await;
}

#[tokio::test]
async fn an_expired_certificate_is_named_and_renewed_without_a_restart() {
    let mut home = Home::new();
    home.set("SSL_CERT_FILE", "cert.pem");
    let mut gateway = Gateway::start(&home, -1);
    let address = gateway.address().await;
    let call = format!("block --rpc https://{address}");
    home.fail(&call, 1, &["its certificate has expired"]).await;

    gateway.logs("certificate_expired").await;

    issue(&home, 3);
    gateway
        .logs("new connections get another certificate")
        .await;
    gateway.logs("certificate_expiring").await;
    home.fail(&call, 1, &["its certificate is for another name"])
        .await;
}
