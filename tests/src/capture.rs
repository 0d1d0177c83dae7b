//! The traffic of the loopback interface, or between machines, as root can read it (packet(7)).

use std::{
    collections::BTreeMap,
    fs::File,
    io::{ErrorKind, Read},
    os::fd::AsFd,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use anyhow::{Context, anyhow};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use socket2::{Domain, Protocol, Socket, Type};

use crate::ports::{SINGLE, SPANS};

/// `ETH_P_IP` (linux/if_ether.h): packets of IPv4.
const IPV4: u16 = 0x0800;
/// `ETH_P_ALL`: a bridge shows the frames that it passes on to nobody else.
const EVERYTHING: u16 = 0x0003;
/// TCP's number in a header of IPv4 (RFC 9293).
const TCP: u8 = 6;
/// Longest packet, bytes: the kernel joins segments of one connection up to this.
const MAX_PACKET_BYTES: usize = 64 << 10;
/// How long a stopped capture still reads, if the traffic never pauses.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// Bytes that wait to be read; the system may allow fewer.
const BUFFER_BYTES: usize = 64 << 20;
/// How often the reader looks whether it should stop.
const LOOK: Duration = Duration::from_millis(100);

/// One direction of the connections between two ports of two addresses.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Flow {
    /// IPv4 addresses of the sender and of the receiver.
    addresses: [[u8; 4]; 2],
    /// Their ports.
    ports: [u16; 2],
}

/// Segments of each flow by their sequence numbers. One may be sent twice.
type Flows = BTreeMap<Flow, BTreeMap<u32, Vec<u8>>>;

/// Reads everything that programs under test send each other, until [`Self::stop`].
pub struct Capture {
    is_over: Arc<AtomicBool>,
    reader: JoinHandle<anyhow::Result<Flows>>,
}

impl Capture {
    /// Begins to read what processes of this machine send each other.
    ///
    /// # Errors
    /// When this user is not root.
    pub fn start() -> anyhow::Result<Self> {
        Ok(Self::of(socket(IPV4)?, is_tested))
    }

    /// Begins to read everything that passes a network namespace, which this file names.
    ///
    /// # Errors
    /// When there is no such namespace, or this user is not root.
    pub fn start_in(namespace: &Path) -> anyhow::Result<Self> {
        let space = File::open(namespace).with_context(|| namespace.display().to_string())?;
        // The thread that enters the namespace ends at once; the socket stays there.
        let opening = thread::spawn(move || {
            move_into_link_name_space(space.as_fd(), Some(LinkNameSpaceType::Network))?;
            socket(EVERYTHING)
        });
        let opened = opening.join().map_err(|_| anyhow!("the thread panicked"))?;
        Ok(Self::of(opened?, |_| true))
    }

    fn of(socket: Socket, is_wanted: fn(&Flow) -> bool) -> Self {
        let is_over = Arc::new(AtomicBool::new(false));
        let stop = Arc::clone(&is_over);
        let reader = thread::spawn(move || read(socket, is_wanted, &stop));
        Self { is_over, reader }
    }

    /// Ends the capture, and gives what was sent.
    ///
    /// # Errors
    /// When reading failed.
    pub fn stop(self) -> anyhow::Result<Traffic> {
        self.is_over.store(true, Ordering::Relaxed);
        let flows = self
            .reader
            .join()
            .map_err(|_| anyhow!("the reader panicked"))??;
        let joined = |segments: BTreeMap<u32, Vec<u8>>| {
            text(&segments.into_values().collect::<Vec<_>>().concat())
        };
        Ok(Traffic(flows.into_values().map(joined).collect()))
    }
}

/// What was sent, a text for each flow. Characters stand for bytes, U+0000 to U+00FF, since searching text is fast.
pub struct Traffic(Vec<String>);

impl Traffic {
    /// Whether these bytes were sent.
    pub fn holds(&self, bytes: &[u8]) -> bool {
        let sought = text(bytes);
        self.0.iter().any(|flow| flow.contains(&sought))
    }

    /// Bytes that were sent.
    pub fn len(&self) -> usize {
        self.0.iter().map(|flow| flow.chars().count()).sum()
    }

    /// Whether nothing was sent.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

fn text(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

fn socket(protocol: u16) -> anyhow::Result<Socket> {
    let protocol = Protocol::from(i32::from(protocol.to_be()));
    let socket = Socket::new(Domain::PACKET, Type::DGRAM, Some(protocol));
    let socket = socket.context("reading the traffic of this machine needs root")?;
    socket.set_recv_buffer_size(BUFFER_BYTES)?;
    socket.set_read_timeout(Some(LOOK))?;
    Ok(socket)
}

fn read(
    mut socket: Socket,
    is_wanted: fn(&Flow) -> bool,
    is_over: &AtomicBool,
) -> anyhow::Result<Flows> {
    let mut flows = Flows::new();
    let mut packet = vec![0; MAX_PACKET_BYTES];
    let mut end = None;
    // What was sent before the end may still be in the socket's buffer.
    while end.is_none_or(|end| Instant::now() < end) {
        if end.is_none() && is_over.load(Ordering::Relaxed) {
            end = Some(Instant::now() + DRAIN_TIMEOUT);
        }
        match socket.read(&mut packet) {
            Ok(length) => {
                if let Some((flow, sequence, payload)) = segment(&packet[..length])
                    && is_wanted(&flow)
                {
                    let segments = flows.entry(flow).or_default();
                    segments.entry(sequence).or_insert_with(|| payload.to_vec());
                }
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock && end.is_some() => break,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error).context("reading packets"),
        }
    }
    Ok(flows)
}

/// Whether processes under test send this to each other: on the loopback interface others send, too.
fn is_tested(flow: &Flow) -> bool {
    let is_theirs = |port: &u16| SPANS.contains(port) || SINGLE.contains(port);
    flow.addresses[1][0] == 127 && flow.ports.iter().any(is_theirs)
}

/// Flow, sequence number and payload of a segment of TCP over IPv4, unless it carries nothing.
fn segment(packet: &[u8]) -> Option<(Flow, u32, &[u8])> {
    let first = *packet.first()?;
    let is_ours = first >> 4 == 4 && *packet.get(9)? == TCP;
    let segment = packet.get(usize::from(first & 0x0f) * 4..);
    let segment = segment.filter(|_| is_ours)?;
    let address = |at: usize| -> Option<[u8; 4]> { packet.get(at..at + 4)?.try_into().ok() };
    let number = |at: usize| {
        Some(u16::from_be_bytes([
            *segment.get(at)?,
            *segment.get(at + 1)?,
        ]))
    };
    let flow = Flow {
        addresses: [address(12)?, address(16)?],
        ports: [number(0)?, number(2)?],
    };
    let payload = segment.get(usize::from(segment.get(12)? >> 4) * 4..)?;
    let sequence = u32::from(number(4)?) << 16 | u32::from(number(6)?);
    (!payload.is_empty()).then_some((flow, sequence, payload))
}
