//! A proxy in front of the S3 server, which injects faults and plays other servers' rules. One request per connection.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, ensure};
use axolotl_tests::s3::{BUCKET, S3Server};
use parking_lot::Mutex;
use socket2::SockRef;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    task::{JoinHandle, JoinSet},
};

/// The message of every error that the proxy makes up.
pub(super) const MESSAGE: &str = "The server's own explanation";

/// What happens to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    /// It is answered with this status and code.
    Error(u16, &'static str),
    /// It is performed, and the connection is reset halfway through the response.
    Reset,
    /// It is performed, and half of the response never comes.
    Stall,
}

/// Chooses the fault for a request, by its head.
type Rule = Box<dyn FnMut(&str) -> Option<Fault> + Send>;

pub(super) struct Proxy {
    pub(super) url: String,
    rule: Arc<Mutex<Rule>>,
    task: JoinHandle<()>,
}

impl Proxy {
    pub(super) async fn start(s3: &S3Server) -> anyhow::Result<Self> {
        let (listener, port) = (TcpListener::bind("127.0.0.1:0").await?, s3.port());
        let url = format!(
            "s3://{BUCKET}/chain?endpoint=http://{}",
            listener.local_addr()?
        );
        let rule: Arc<Mutex<Rule>> = Arc::new(Mutex::new(Box::new(|_| None)));
        let shared = Arc::clone(&rule);
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(serve(client, port, Arc::clone(&shared)));
            }
        });
        Ok(Self { url, rule, task })
    }

    pub(super) fn set(&self, rule: impl FnMut(&str) -> Option<Fault> + Send + 'static) {
        *self.rule.lock() = Box::new(rule);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve(client: TcpStream, port: u16, rule: Arc<Mutex<Rule>>) -> anyhow::Result<()> {
    let (mut client, mut head) = (BufReader::new(client), String::new());
    while !head.ends_with("\r\n\r\n") {
        ensure!(client.read_line(&mut head).await? > 0, "the client left");
    }
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(Ok(0), str::parse)?];
    client.read_exact(&mut body).await?;
    let fault = rule.lock()(&head);
    if let Some(fault) = fault {
        println!(
            "{fault:?}: {}",
            head.lines().next().context("no request line")?
        );
    }
    if let Some(Fault::Error(status, code)) = fault {
        let mut response = format!("HTTP/1.1 {status} Error\r\nconnection: close\r\n\r\n");
        if !head.starts_with("HEAD") {
            response += &format!("<Error><Code>{code}</Code><Message>{MESSAGE}</Message></Error>");
        }
        return Ok(client.write_all(response.as_bytes()).await?);
    }
    let (mut server, mut response) = (TcpStream::connect(("127.0.0.1", port)).await?, Vec::new());
    let head = head.replacen("\r\n", "\r\nconnection: close\r\n", 1);
    server.write_all(&[head.as_bytes(), &body].concat()).await?;
    server.read_to_end(&mut response).await?;
    if fault.is_some() {
        response.truncate(response.len() / 2);
    }
    client.write_all(&response).await?;
    match fault {
        Some(Fault::Stall) => client.read_to_end(&mut body).await.map(drop)?,
        Some(_) => SockRef::from(client.get_ref()).set_linger(Some(Duration::ZERO))?,
        None => {}
    }
    Ok(())
}
