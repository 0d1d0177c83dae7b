//! The addresses through which a call came, and their form in `X-Forwarded-For`.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

/// The header in which a sender names its client. The farthest address comes first.
pub const FORWARDED_FOR: &str = "x-forwarded-for";

/// Limit on the addresses of a path: enough for three tiers of followers, with proxies between
/// them. Farther addresses are ignored, so those clients have the share of the last hop in common.
const MAX_HOPS: usize = 8;

/// A placeholder hop for the clients whose addresses a sender does not forward.
const UNNAMED: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
/// The form of [`UNNAMED`] in the header, as in RFC 7239, section 6.2.
const UNNAMED_TEXT: &str = "unknown";

/// Identifies a client by the addresses through which its call came, the nearest one first. The
/// path is empty if the caller is no client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientPath {
    hop_count: u8,
    /// Unused entries are all [`UNNAMED`], so that equal paths compare as equal.
    hops: [IpAddr; MAX_HOPS],
}

impl ClientPath {
    /// Returns the path of a request, from the address of its connection and the lines of its
    /// [`FORWARDED_FOR`] header. The path ends before an entry that cannot be read.
    pub fn of_request<L>(connection: Option<IpAddr>, header_lines: L) -> Self
    where
        L: IntoIterator<IntoIter: DoubleEndedIterator, Item: AsRef<[u8]>>,
    {
        let mut path: Self = connection.into_iter().collect();

        for line in header_lines.into_iter().rev() {
            for entry in line.as_ref().rsplit(|byte| *byte == b',') {
                let has_room = path.hops().len() < MAX_HOPS;
                let Some(hop) = parse_hop(entry).filter(|_| has_room) else {
                    return path;
                };
                path = path.followed_by(hop);
            }
        }
        path
    }

    /// Returns the value of [`FORWARDED_FOR`] with which a call of this client is passed on. The
    /// nearest address comes last, because each proxy appends to the header.
    pub fn to_header(&self) -> String {
        let text_of = |hop: &IpAddr| match *hop {
            UNNAMED => UNNAMED_TEXT.to_owned(),
            address => address.to_string(),
        };
        let entries: Vec<String> = self.hops().iter().rev().map(text_of).collect();
        entries.join(", ")
    }

    /// Returns the addresses, the nearest one first. Only the nearest address is proven.
    pub fn hops(&self) -> &[IpAddr] {
        &self.hops[..usize::from(self.hop_count)]
    }

    /// Returns the address of the connection. The other hops are unproven, so they must not be
    /// logged or used for access control.
    pub fn address(&self) -> Option<IpAddr> {
        self.hops().first().copied()
    }

    /// Returns this path, unless it is empty.
    pub fn non_empty(self) -> Option<Self> {
        self.address().map(|_| self)
    }

    /// Returns the path of the nearest `count` hops.
    #[must_use]
    pub fn prefix(&self, count: usize) -> Self {
        self.hops().iter().copied().take(count).collect()
    }

    /// Returns each path whose share includes that of this client, from the connection down to
    /// the client itself. The empty path yields itself, so that such callers have a share too.
    pub fn prefixes(self) -> impl Iterator<Item = Self> {
        let longest = self.hops().len().max(1);
        (1..=longest).map(move |count| self.prefix(count))
    }

    /// Returns the path of the clients that this one does not name.
    ///
    /// A gateway marks the requests that its clients share in this way. Without the mark they would
    /// count as its own, and could use up the share that its named clients are to divide.
    #[must_use]
    pub fn unnamed_clients(self) -> Self {
        self.followed_by(UNNAMED)
    }

    /// Returns whether the last hop stands for clients that their sender has not named.
    pub fn is_unnamed(&self) -> bool {
        self.hops().last() == Some(&UNNAMED)
    }

    fn followed_by(mut self, hop: IpAddr) -> Self {
        if let Some(unused) = self.hops.get_mut(usize::from(self.hop_count)) {
            *unused = hop;
            self.hop_count += 1;
        }
        self
    }
}

fn parse_hop(entry: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(entry).ok()?.trim();
    if text == UNNAMED_TEXT {
        return Some(UNNAMED);
    }

    // Some load balancers add the client's port.
    let with_port = |_| text.parse().map(|socket: SocketAddr| socket.ip());
    let address: IpAddr = text.parse().or_else(with_port).ok()?;
    Some(address.to_canonical())
}

impl Default for ClientPath {
    fn default() -> Self {
        Self {
            hop_count: 0,
            hops: [UNNAMED; MAX_HOPS],
        }
    }
}

impl FromIterator<IpAddr> for ClientPath {
    fn from_iter<I: IntoIterator<Item = IpAddr>>(hops: I) -> Self {
        hops.into_iter().fold(Self::default(), Self::followed_by)
    }
}

/// Omits forwarded addresses: a sender could otherwise put somebody else's address into a log.
impl fmt::Debug for ClientPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientPath")
            .field("address", &self.address())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
