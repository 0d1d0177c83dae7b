//! A receiver of JSON that programs post: spans, alerts.

use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};

/// Largest body: a node sends at most 512 spans at once.
const MAX_BODY: usize = 4 << 20;

/// Gives `take` each body that is posted to the returned address, until the test ends.
///
/// # Errors
/// When no port can be used.
pub async fn receive<F>(take: F) -> anyhow::Result<String>
where
    F: Fn(&Value) -> anyhow::Result<()> + Clone + Send + 'static,
{
    receive_at("127.0.0.1", take).await
}

/// As [`receive`], at another address of this machine.
///
/// # Errors
/// When no port can be used.
pub async fn receive_at<F>(address: &str, take: F) -> anyhow::Result<String>
where
    F: Fn(&Value) -> anyhow::Result<()> + Clone + Send + 'static,
{
    let listener = TcpListener::bind((address, 0)).await?;
    let url = format!("http://{}", listener.local_addr()?);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let take = take.clone();
            tokio::spawn(async move {
                if let Err(error) = serve(stream, take).await {
                    println!("a receiver of posts: {error:#}");
                }
            });
        }
    });
    Ok(url)
}

async fn serve(
    stream: TcpStream,
    take: impl Fn(&Value) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut length = 0;
        loop {
            let mut line = String::new();
            if stream.read_line(&mut line).await? == 0 {
                return Ok(());
            }
            let line = line.trim().to_ascii_lowercase();
            if line.is_empty() {
                break;
            }
            if let Some(value) = line.strip_prefix("content-length:") {
                length = value.trim().parse()?;
            }
        }
        anyhow::ensure!(length <= MAX_BODY, "{length} bytes");
        let mut body = vec![0; length];
        stream.read_exact(&mut body).await?;
        take(&serde_json::from_slice(&body)?)?;
        let answer =
            b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: 2\r\n\r\n{}";
        stream.write_all(answer).await?;
    }
}
