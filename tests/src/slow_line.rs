//! A slow line between one node and the rest of a network, as a relay of TCP connections. All
//! connections share its bandwidth.

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use socket2::SockRef;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpSocket, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep_until},
};

/// Size of the pieces in which connections take turns.
const PIECE_BYTES: usize = 4 << 10;
/// Pieces of one connection that can be under way: far more than the delay of a slow line holds.
const MAX_PIECES_UNDER_WAY: usize = 256;
/// Receive buffer of a connection, which stands for the queue of a router. The kernel doubles it.
const QUEUE_BYTES: u32 = 32 << 10;
/// Segment size of Ethernet. With that of loopback, the queue would hold a single segment.
const SEGMENT_BYTES: u32 = 1_460;
/// Unused time that the line makes up for. Otherwise a busy machine would lower its bandwidth.
const MAX_BURST: Duration = Duration::from_millis(200);

/// One direction of a line.
struct Direction {
    bytes_per_second: u64,
    delay: Duration,
    /// When the pieces that were accepted so far have all been sent.
    free_at: Mutex<Instant>,
    carried_bytes: AtomicU64,
}

impl Direction {
    /// Returns when a piece will have been sent, after those that are already waiting.
    fn reserve(&self, bytes: usize) -> Instant {
        let duration = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        let mut free_at = self.free_at.lock();
        *free_at = (*free_at).max(Instant::now() - MAX_BURST) + duration;
        *free_at
    }

    /// Carries one direction of a connection until it ends.
    async fn carry(&self, mut from: OwnedReadHalf, mut to: OwnedWriteHalf) -> io::Result<()> {
        let (sender, mut under_way) = mpsc::channel(MAX_PIECES_UNDER_WAY);
        let send = async move {
            loop {
                let mut piece = Vec::with_capacity(PIECE_BYTES);
                if from.read_buf(&mut piece).await? == 0 {
                    return Ok::<_, io::Error>(());
                }

                let sent_at = self.reserve(piece.len());
                sleep_until(sent_at).await;
                self.carried_bytes
                    .fetch_add(piece.len() as u64, Ordering::Relaxed);

                let arrives_at = Instant::now() + self.delay;
                sender
                    .send((arrives_at, piece))
                    .await
                    .map_err(io::Error::other)?;
            }
        };
        let deliver = async {
            while let Some((arrives_at, piece)) = under_way.recv().await {
                sleep_until(arrives_at).await;
                to.write_all(&piece).await?;
            }
            to.shutdown().await
        };
        tokio::try_join!(send, deliver).map(drop)
    }
}

/// The line of one node. Dropping it cuts all connections.
pub struct SlowLine {
    /// Towards the node.
    download: Arc<Direction>,
    upload: Arc<Direction>,
    listeners: JoinSet<()>,
}

impl SlowLine {
    /// Creates a line with this bandwidth and this delay in each direction.
    pub fn new(bytes_per_second: u64, delay: Duration) -> Self {
        let direction = || {
            Arc::new(Direction {
                bytes_per_second,
                delay,
                free_at: Mutex::new(Instant::now()),
                carried_bytes: AtomicU64::new(0),
            })
        };
        Self {
            download: direction(),
            upload: direction(),
            listeners: JoinSet::new(),
        }
    }

    /// Lets the node reach `server` by connecting to `entrance`.
    ///
    /// # Errors
    /// When that address is taken.
    pub fn lead_out(&mut self, entrance: SocketAddr, server: SocketAddr) -> io::Result<()> {
        let directions = [Arc::clone(&self.upload), Arc::clone(&self.download)];
        self.listeners
            .spawn(relay(listen(entrance)?, server, directions));
        Ok(())
    }

    /// Lets others reach the node's address `node` by connecting to `entrance`.
    ///
    /// # Errors
    /// When that address is taken.
    pub fn lead_in(&mut self, entrance: SocketAddr, node: SocketAddr) -> io::Result<()> {
        let directions = [Arc::clone(&self.download), Arc::clone(&self.upload)];
        self.listeners
            .spawn(relay(listen(entrance)?, node, directions));
        Ok(())
    }

    /// Returns the bytes that have travelled towards the node.
    pub fn downloaded_bytes(&self) -> u64 {
        self.download.carried_bytes.load(Ordering::Relaxed)
    }
}

fn socket() -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_recv_buffer_size(QUEUE_BYTES)?;
    socket.set_nodelay(true)?;
    SockRef::from(&socket).set_tcp_mss(SEGMENT_BYTES)?;
    Ok(socket)
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = socket()?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(64)
}

/// Relays each connection to `target`. The first direction leads there, and the second back.
async fn relay(listener: TcpListener, target: SocketAddr, directions: [Arc<Direction>; 2]) {
    let mut connections = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        connections.spawn(relay_connection(client, target, directions.clone()));
    }
}

async fn relay_connection(
    client: TcpStream,
    target: SocketAddr,
    [there, back]: [Arc<Direction>; 2],
) -> io::Result<()> {
    let (from_client, to_client) = client.into_split();
    let (from_target, to_target) = socket()?.connect(target).await?.into_split();
    tokio::try_join!(
        there.carry(from_client, to_target),
        back.carry(from_target, to_client)
    )
    .map(drop)
}
