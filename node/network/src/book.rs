//! The peer book: addresses of admitted peers, kept in a file so that a restarted node finds them
//! without the registry. An entry does not admit its peer; only the allow list does.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Read, Write},
    path::Path,
};

use axolotl_common::PublicKey;
use serde::{Deserialize, Serialize};

use super::{
    identity::parse_peer_address,
    limits::{MAX_ADDRESSES_PER_PEER, MAX_BOOK_BYTES, MAX_BOOK_PEERS},
};

/// Version of the file's format.
const VERSION: u32 = 1;

/// The contents of the peer book file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Book {
    version: u32,
    peers: Vec<BookPeer>,
}

/// One peer of the book.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BookPeer {
    /// The peer's key.
    pub(crate) public_key: PublicKey,
    /// Addresses at which the peer was reached or that it advertised, best first.
    pub(crate) addresses: Vec<String>,
    /// When the peer was last connected, in Unix seconds; 0 if it never was.
    #[serde(rename = "last_connected_s")]
    pub(crate) last_connected_unix_s: u64,
}

impl Book {
    /// Creates a book of the most recently connected peers.
    pub(crate) fn new(mut peers: Vec<BookPeer>) -> Self {
        peers.sort_by_key(|peer| (u64::MAX - peer.last_connected_unix_s, peer.public_key));
        peers.truncate(MAX_BOOK_PEERS);
        Self {
            version: VERSION,
            peers,
        }
    }

    /// Reads the file. Returns an empty book if the file is missing or unreadable, with a warning
    /// in the second case: the book is optional, and must never keep a node from starting.
    pub(crate) fn read(path: &Path) -> Self {
        let try_read = || -> io::Result<Self> {
            let mut json = Vec::new();
            let file = fs::File::open(path)?;
            file.take(MAX_BOOK_BYTES).read_to_end(&mut json)?;
            Self::parse(&json)
        };

        match try_read() {
            Ok(book) => book,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Self::new(Vec::new()),
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "the peer book is unreadable; starting with an empty one");
                Self::new(Vec::new())
            }
        }
    }

    /// Parses the file's contents. Drops invalid addresses, and the peers and addresses that exceed
    /// the limits.
    pub(crate) fn parse(json: &[u8]) -> io::Result<Self> {
        let mut book: Self = serde_json::from_slice(json)?;
        if book.version != VERSION {
            return Err(io::Error::other(format!("version {}", book.version)));
        }

        book.peers.truncate(MAX_BOOK_PEERS);
        for peer in &mut book.peers {
            let key = peer.public_key;
            peer.addresses.truncate(MAX_ADDRESSES_PER_PEER);
            peer.addresses
                .retain(|address| parse_peer_address(&key, address).is_some());
        }
        Ok(book)
    }

    /// Replaces the file atomically: a crash leaves either the old contents or the new ones.
    pub(crate) fn write(&self, path: &Path) -> io::Result<()> {
        let temporary = path.with_extension("new");
        let mut file = axolotl_files::create_private_file(&temporary)?;
        file.write_all(&serde_json::to_vec_pretty(self)?)?;
        file.sync_data()?;
        fs::rename(&temporary, path)
    }

    /// Returns the book's peers.
    pub(crate) fn into_peers(self) -> Vec<BookPeer> {
        self.peers
    }
}

/// Returns the peers in a peer book file with their addresses, or an empty map if there is no book.
/// The book only supplies addresses: a peer must still be on the allow list to be admitted.
pub fn known_peers(path: &Path) -> BTreeMap<PublicKey, Vec<String>> {
    Book::read(path)
        .into_peers()
        .into_iter()
        .map(|peer| (peer.public_key, peer.addresses))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use axolotl_common::KeyPair;

    use super::*;

    fn peer(seed: u8, last_connected_s: u64) -> BookPeer {
        BookPeer {
            public_key: KeyPair::from_seed(&[seed; 32]).public(),
            addresses: vec![format!("/ip4/127.0.0.1/tcp/{seed}")],
            last_connected_unix_s: last_connected_s,
        }
    }

    #[test]
    fn the_peer_address_book_is_closed_to_other_users() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("peers.json");

        Book::new(vec![peer(1, 5)]).write(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
    }

    #[test]
    fn the_peer_address_book_round_trips_through_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("peers.json");
        assert!(known_peers(&path).is_empty());
        let book = Book::new(vec![peer(1, 5), peer(2, 9)]);
        book.write(&path).unwrap();
        assert_eq!(Book::read(&path), book);
        assert_eq!(book.peers[0], peer(2, 9), "met last comes first");
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.contains("\"version\": 1"), "{text}");
    }

    #[test]
    fn a_damaged_peer_address_book_is_read_as_empty() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("peers.json");
        for text in ["", "{", "{\"version\":2,\"peers\":[]}", "\u{0}\u{0}"] {
            fs::write(&path, text).unwrap();
            assert!(known_peers(&path).is_empty(), "{text:?}");
        }
    }

    #[test]
    fn the_peer_address_book_is_bounded_and_drops_invalid_addresses() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("peers.json");
        let mut bad = peer(3, 1);
        bad.addresses = vec!["nonsense".to_owned(); 40];
        bad.addresses.push("/ip4/10.0.0.1/tcp/1".to_owned());
        Book::new(vec![bad]).write(&path).unwrap();
        let (_, addresses) = known_peers(&path).pop_first().unwrap();
        assert!(addresses.is_empty(), "{addresses:?}");
        let many = (0..2 * MAX_BOOK_PEERS).map(|i| peer(1, i as u64)).collect();
        assert_eq!(Book::new(many).peers.len(), MAX_BOOK_PEERS);
    }
}
