//! Clients that are silent, slow or many, over real connections.

use std::time::Instant;

use axum::{
    Extension,
    body::Body,
    routing::{MethodRouter, get},
};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, BufStream},
    net::TcpStream,
    sync::{Notify, mpsc},
    task::JoinHandle,
};
use tokio_stream::{StreamExt, wrappers::ReceiverStream};

use super::*;

/// Upper bound of every wait in these tests.
const DEADLINE: Duration = Duration::from_secs(20);

fn server(total: usize, limit: Duration) -> HttpServer {
    HttpServer {
        name: "a test",
        connections: ConnectionTable::new(ConnectionLimits::total(total)),
        request_head_timeout: limit,
        write_timeout: limit,
    }
}

/// A running server.
struct Running {
    address: SocketAddr,
    connections: Arc<ConnectionTable>,
    shutdown: CancellationToken,
    task: JoinHandle<()>,
}

impl Running {
    fn start(server: HttpServer, routes: Router) -> Self {
        let listener = bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = listener.local_addr().unwrap();
        let connections = Arc::clone(&server.connections);
        let shutdown = CancellationToken::new();
        let task = tokio::spawn(server.serve(listener, routes, shutdown.clone()));
        Self {
            address,
            connections,
            shutdown,
            task,
        }
    }

    async fn ask(&self, path: &str) -> TcpStream {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        stream
    }

    async fn until_connections(&self, wanted: usize) {
        let deadline = Instant::now() + DEADLINE;
        while self.connections.len() != wanted {
            let open = self.connections.len();
            assert!(Instant::now() < deadline, "{open} are open, not {wanted}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

/// Reads until `text` has arrived.
async fn until_text(stream: &mut TcpStream, text: &str) {
    let mut seen = Vec::new();
    let read = async {
        while !String::from_utf8_lossy(&seen).contains(text) {
            let read = stream.read_buf(&mut seen).await.unwrap();
            assert!(
                read > 0,
                "closed after {:?}",
                String::from_utf8_lossy(&seen)
            );
        }
    };
    timeout(DEADLINE, read).await.expect("the text comes");
}

/// A route whose single answer continues for as long as the sender of its text exists.
fn stream() -> (mpsc::Sender<&'static str>, MethodRouter) {
    let (sender, receiver) = mpsc::channel(1);
    let receiver = Arc::new(Mutex::new(Some(receiver)));
    let route = get(async move |Extension(connection): Extension<Connection>| {
        let receiver = receiver.lock().take().unwrap();
        let busy = connection.busy();
        Body::from_stream(ReceiverStream::new(receiver).map(move |text| {
            let _open = &busy;
            Ok::<_, io::Error>(text)
        }))
    });
    (sender, route)
}

#[tokio::test]
async fn an_active_streaming_response_is_not_evicted_by_a_flood_of_idle_connections() {
    let (events, route) = stream();
    let running = Running::start(server(4, DEADLINE), Router::new().route("/", route));
    let mut stream = running.ask("/").await;
    events.send("first event").await.unwrap();
    until_text(&mut stream, "first event").await;
    let mut idle = Vec::new();
    for _ in 0..20 {
        idle.push(TcpStream::connect(running.address).await.unwrap());
    }
    // The first ones are closed to make room for the last ones.
    for silent in &mut idle[..17] {
        let closed = timeout(DEADLINE, silent.read(&mut [0])).await;
        assert!(matches!(closed, Ok(Ok(0) | Err(_))), "{closed:?}");
    }
    assert_eq!(running.connections.len(), 4);
    events.send("second event").await.unwrap();
    until_text(&mut stream, "second event").await;
    drop(stream);
    running.until_connections(3).await;
}

#[tokio::test]
async fn http_is_served_after_a_handshake_only_if_the_handshake_succeeds_in_time() {
    let listener = bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = listener.local_addr().unwrap();
    let handshake = |mut stream: ClientStream| async move {
        let mut hello = [0; 5];
        stream.read_exact(&mut hello).await?;
        match &hello {
            b"hello" => Ok(BufStream::new(stream)),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    };
    let routes = Router::new().route("/", get(async || "answer"));
    let server = server(4, Duration::from_millis(200));
    let shutdown = CancellationToken::new();
    let task = tokio::spawn(async move {
        let serving = server.serve_over(listener, handshake, routes, shutdown);
        serving.await;
    });
    for (beginning, answer) in [("hello", "200 OK"), ("HELLO", ""), ("hel", "")] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let ended = beginning.len() == 5;
        let request = "GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
        let text = format!("{beginning}{}", if ended { request } else { "" });
        stream.write_all(text.as_bytes()).await.unwrap();
        let mut read = Vec::new();
        // A reset is an end, too.
        let _ = timeout(DEADLINE, stream.read_to_end(&mut read))
            .await
            .expect("it is closed in time");
        let read = String::from_utf8(read).unwrap();
        assert!(read.contains(answer), "{beginning}: {read}");
        assert_eq!(read.is_empty(), answer.is_empty(), "{beginning}: {read}");
    }
    task.abort();
}

#[tokio::test]
async fn clients_that_read_a_response_too_slowly_are_disconnected() {
    let routes = Router::new().route("/", get(async || vec![b'x'; 64 << 20]));
    let running = Running::start(server(4, Duration::from_millis(300)), routes);
    let _silent = running.ask("/").await;
    let mut slow = running.ask("/").await;
    until_text(&mut slow, "200 OK").await;
    let sipping = async {
        while slow.read(&mut [0; 100]).await.is_ok_and(|read| read > 0) {
            // Slower than any client that the server waits for.
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        () = running.until_connections(0) => {}
        () = sipping => running.until_connections(0).await,
    }
}

#[tokio::test]
async fn shutdown_drains_requests_in_flight_and_closes_endless_ones() {
    let (started, release) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let slow = {
        let (started, release) = (Arc::clone(&started), Arc::clone(&release));
        async move || {
            started.notify_one();
            release.notified().await;
            "done"
        }
    };
    let (events, route) = stream();
    let routes = Router::new().route("/slow", get(slow)).route("/", route);
    let running = Running::start(server(4, DEADLINE), routes);
    let mut endless = running.ask("/").await;
    events.send("an event").await.unwrap();
    until_text(&mut endless, "an event").await;
    let mut slow = running.ask("/slow").await;
    timeout(DEADLINE, started.notified()).await.unwrap();
    running.shutdown.cancel();
    let refused = async { while TcpStream::connect(running.address).await.is_ok() {} };
    timeout(DEADLINE, refused).await.expect("nobody is let in");
    release.notify_one();
    until_text(&mut slow, "done").await;
    let ended = timeout(2 * DRAIN_TIMEOUT, running.task).await;
    ended.expect("it ends in time").unwrap();
    assert!(running.connections.is_empty());
}
