//! Parsers and checks of single settings.

use std::{
    fmt,
    fs::{self, File},
    io::{ErrorKind, Read},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::Path,
};

use anyhow::{anyhow, bail, ensure};
use axolotl_common::{Hash, PublicKey, genesis::GenesisDocument};
use axolotl_service::{registry_urls::RegistryUrls, user_file};
use axolotl_storage::genesis_file::MAX_DOCUMENT_BYTES;

/// The largest genesis document that is read when the settings are checked. A parsed document takes
/// ten times as much memory, so larger ones are only read as a stream, when the node starts.
const MAX_CHECKED_BYTES: u64 = 4 << 20;

/// Parses the URLs of a registry. A URL may have a path, as a prefix that a proxy strips.
pub(super) fn registry_url(list: &str) -> anyhow::Result<String> {
    let urls: RegistryUrls = list.parse()?;
    for url in urls.all() {
        ensure!(
            !url.reveal().contains(['?', '#', '@']),
            "expected a URL without a query or a user name"
        );
    }
    Ok(urls.reveal())
}

/// Peers keep eight addresses per node. This limit leaves room for the addresses at which they have
/// actually reached the node.
const MAX_ADVERTISED_HOSTS: usize = 4;

/// Parses a host name or an IP address, without a port.
pub(super) fn host(host: &str) -> anyhow::Result<String> {
    let has_port = host.contains(':') && host.parse::<IpAddr>().is_err();
    ensure!(
        host.len() <= 253 && !host.contains(['/', ' ']) && !has_port,
        "expected a host name or an address, without a port (PORT sets that)"
    );
    Ok(host.to_owned())
}

/// Parses a comma-separated list of hosts.
pub(super) fn hosts(list: &str) -> anyhow::Result<String> {
    let hosts: Vec<String> = list
        .split(',')
        .map(str::trim)
        .map(host)
        .collect::<Result<_, _>>()?;
    ensure!(
        hosts.len() <= MAX_ADVERTISED_HOSTS && !hosts.contains(&String::new()),
        "expected 1 to {MAX_ADVERTISED_HOSTS} host names or addresses, separated by commas"
    );
    Ok(hosts.join(","))
}

pub(super) fn peer_id(id: &str) -> anyhow::Result<PublicKey> {
    PublicKey::from_peer_id(id).map_err(|why| {
        anyhow!("{why}; expected a peer id (12D3KooW…), as `axolotl keys show` prints it")
    })
}

/// Parses the libp2p address of a peer to dial: host, TCP port and peer id.
pub(super) fn peer_address(address: &str) -> anyhow::Result<String> {
    let fault = |why: &dyn fmt::Display| {
        Err(anyhow!(
            "{why}; expected /ip4/…/tcp/…/p2p/… or /dns4/…/tcp/…/p2p/…"
        ))
    };

    let parts: Vec<&str> = address.split('/').collect();
    let ["", kind, host, "tcp", port, "p2p", peer_id] = parts[..] else {
        return fault(&"it does not have these parts");
    };

    let is_valid_host = match kind {
        "ip4" => host.parse::<Ipv4Addr>().is_ok(),
        "ip6" => host.parse::<Ipv6Addr>().is_ok(),
        "dns" | "dns4" | "dns6" => !host.is_empty() && !host.contains([' ', ':']),
        _ => return fault(&format!("/{kind}/ is not spoken")),
    };
    if !is_valid_host {
        return fault(&format!("{host:?} is not a valid host of that kind"));
    }
    if !port.parse::<u16>().is_ok_and(|port| port > 0) {
        return fault(&format!("{port:?} is not a valid port"));
    }

    match PublicKey::from_peer_id(peer_id) {
        Ok(_) => Ok(address.to_owned()),
        Err(error) => fault(&error),
    }
}

/// Checks that a genesis is the one that GENESIS_HASH names. `remedy` is the advice for the case
/// that GENESIS_HASH is right and the genesis is wrong.
pub(crate) fn pinned(found: Hash, pinned: Hash, remedy: &str) -> anyhow::Result<()> {
    ensure!(
        found == pinned,
        "its genesis has the hash {found}, and GENESIS_HASH={pinned}; {remedy}, or correct GENESIS_HASH"
    );
    Ok(())
}

/// Advice for a GENESIS_FILE of another chain.
pub(crate) const WRONG_FILE_REMEDY: &str = "specify the file of that chain";
/// Advice for a DATA_DIR of another chain.
pub(crate) const WRONG_DIRECTORY_REMEDY: &str = "choose another data directory";

/// Checks that the genesis in a data directory, if there is one, is the pinned one. An unreadable
/// genesis is reported when the directory is opened.
pub(super) fn stored_genesis(data_dir: &Path, hash: Hash) -> anyhow::Result<()> {
    read_small_genesis(&data_dir.join("genesis.json")).map_or(Ok(()), |stored| {
        pinned(stored.hash(), hash, WRONG_DIRECTORY_REMEDY)
    })
}

/// Returns whether a file is known to hold the genesis of a development chain.
pub(super) fn is_development_genesis(path: &Path) -> bool {
    read_small_genesis(path).is_some_and(|genesis| genesis.is_development())
}

/// Returns the genesis in a file, unless it is unreadable or too large for a quick check.
fn read_small_genesis(path: &Path) -> Option<GenesisDocument> {
    let mut text = Vec::new();
    let file = File::open(path).ok()?;
    file.take(MAX_CHECKED_BYTES).read_to_end(&mut text).ok()?;
    GenesisDocument::parse(&text).ok()
}

/// Checks that a file is a genesis document with the pinned hash. Its accounts and fees are checked
/// when the chain is opened.
pub(super) fn genesis_file(path: &Path, hash: Option<Hash>) -> anyhow::Result<()> {
    let metadata = match fs::metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            bail!("{error}; `axolotl genesis make` writes one")
        }
        result => result?,
    };
    ensure!(
        metadata.is_file(),
        "expected a file, not a directory or a pipe"
    );
    ensure!(
        metadata.len() <= MAX_DOCUMENT_BYTES,
        "{} bytes, at most {MAX_DOCUMENT_BYTES}",
        metadata.len()
    );

    if metadata.len() > MAX_CHECKED_BYTES {
        return Ok(());
    }
    let document = GenesisDocument::parse(user_file::read(path)?.as_bytes())?;
    hash.map_or(Ok(()), |hash| {
        pinned(document.hash(), hash, WRONG_FILE_REMEDY)
    })
}

#[cfg(test)]
mod tests {
    use axolotl_common::KeyPair;

    use super::*;

    fn refused(checked: anyhow::Result<impl fmt::Debug>, why: &str) {
        let fault = checked.unwrap_err().to_string();
        assert!(fault.contains(why), "{fault} does not say {why:?}");
    }

    #[test]
    fn a_registry_url_needs_an_http_scheme_and_has_no_query_or_user() {
        for url in [
            "http://registry:9090",
            "http://127.0.0.1:1/",
            "http://[::1]:9",
            "https://registry:9443",
            "https://proxy/registry",
            "https://a:9443, https://b:9443/",
        ] {
            assert!(registry_url(url).is_ok(), "{url}");
        }
        for (url, why) in [
            ("registry:9090", "expected http://"),
            ("https://a:9443,b:9443", "b:9443"),
            (",", "expected http://"),
            ("registry", "expected http://"),
            ("ftp://registry:9090", "expected http://"),
            ("http://", "expected http://"),
            ("http://registry:9090/?a=b", "query"),
            ("http://me@registry:9090", "user name"),
            ("http://registry:99999", "expected http://"),
        ] {
            refused(registry_url(url), why);
        }
    }

    #[test]
    fn peers_have_a_host_a_port_and_a_key() {
        let id = KeyPair::from_seed(&[1; 32]).public().peer_id();
        for host in ["ip4/10.0.0.1", "ip6/::1", "dns4/node1", "dns/node1.example"] {
            let address = format!("/{host}/tcp/50051/p2p/{id}");
            assert_eq!(peer_address(&address).unwrap(), address);
        }
        for (address, why) in [
            ("node1".to_owned(), "these parts"),
            ("/ip4/10.0.0.1/tcp/1".to_owned(), "these parts"),
            (format!("/ip4/10.0.0.1/udp/1/p2p/{id}"), "these parts"),
            (
                format!("/ip4/node1/tcp/1/p2p/{id}"),
                "not a valid host of that kind",
            ),
            (
                format!("/ip4/10.0.0.1/tcp/70000/p2p/{id}"),
                "not a valid port",
            ),
            (format!("/ip4/10.0.0.1/tcp/0/p2p/{id}"), "not a valid port"),
            (format!("/unix/x/tcp/1/p2p/{id}"), "/unix/ is not spoken"),
            ("/ip4/10.0.0.1/tcp/1/p2p/12D3".to_owned(), "expected /ip4"),
        ] {
            refused(peer_address(&address), why);
        }
    }

    #[test]
    fn a_genesis_file_must_be_a_valid_document_within_the_size_limit() {
        let directory = tempfile::tempdir().unwrap();
        refused(genesis_file(directory.path(), None), "expected a file");
        let none = directory.path().join("none");
        refused(genesis_file(&none, None), "No such file");
        let path = directory.path().join("genesis.json");
        for (text, why) in [
            ("", "not JSON"),
            ("{\"config\":", "not JSON"),
            ("[]", "config.chainId"),
            ("{\"config\":{\"chainId\":\"7777\"}}", "config.chainId"),
            ("{\"config\":{\"chainId\":7777}}", "axolotl"),
            (
                "{\"config\":{\"chainId\":7777},\"axolotl\":{\"validators\":[]}}",
                "validators",
            ),
        ] {
            fs::write(&path, text).unwrap();
            refused(genesis_file(&path, None), why);
        }
        let file = fs::File::create(&path).unwrap();
        file.set_len(MAX_DOCUMENT_BYTES + 1).unwrap();
        refused(genesis_file(&path, None), "at most");
    }
}
