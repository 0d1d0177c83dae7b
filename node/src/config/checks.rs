//! Checks of single settings beyond their type. Each error names the setting, the value, and what
//! is expected.

use std::{
    ffi::OsStr,
    fmt,
    fs::{self, File},
    io::{ErrorKind, Read},
    net::{Ipv4Addr, Ipv6Addr},
    path::Path,
    str::FromStr,
};

use axolotl_common::{Hash, PublicKey, genesis::GenesisDocument};
use axolotl_service::{password, registry_urls, user_file};
use axolotl_storage::{DataDir, genesis_file::MAX_DOCUMENT_BYTES};

use super::{SettingFault, ValueFault};

/// Largest genesis document that is read when the settings are checked, bytes: parsed, it takes ten times as much memory.
/// Larger ones are read as a stream, when the node starts.
const MAX_CHECKED_BYTES: u64 = 4 << 20;

/// Checks each URL of a comma-separated list.
pub(super) fn registry_url(list: &str) -> Result<(), SettingFault> {
    match registry_urls::split(list).next() {
        Some(_) => registry_urls::split(list).try_for_each(origin),
        None => origin(list),
    }
}

/// Checks for `http://host:port` or `https://host:port`, with nothing after it.
fn origin(url: &str) -> Result<(), SettingFault> {
    let fault = |why: &dyn fmt::Display| {
        let expected = "http://host:port or https://host:port";
        Err(ValueFault::wrong(why, expected).of("REGISTRY_URL", url))
    };
    match reqwest::Url::parse(url) {
        Err(error) => fault(&error),
        Ok(_) if !url.contains("://") => fault(&"it does not begin with http://"),
        Ok(parsed) if !["http", "https"].contains(&parsed.scheme()) => {
            fault(&"it is not an HTTP URL")
        }
        Ok(parsed) if parsed.host_str().is_none() => fault(&"no host"),
        Ok(parsed) if parsed.path() != "/" || url.contains(['?', '#']) => fault(&"it has a path"),
        Ok(parsed) if !parsed.username().is_empty() => fault(&"it has a user name"),
        Ok(_) => Ok(()),
    }
}

/// Reads the token or other secret in the file that a setting names.
pub(super) fn read_secret<T>(name: &'static str, file: &Path) -> Result<T, SettingFault>
where
    T: FromStr,
    T::Err: fmt::Display,
{
    let fault =
        |why: &dyn fmt::Display| ValueFault::unreadable(why).of(name, &file.display().to_string());
    let text = user_file::read(file).map_err(|error| fault(&error))?;
    text.parse::<T>().map_err(|error| fault(&error))
}

/// Checks that a file holds the password of the node's key.
pub(super) fn key_password(file: &Path) -> Result<(), SettingFault> {
    password::check(file).map_err(|error| {
        ValueFault::unreadable(&error.fault).of("KEY_PASSWORD_FILE", &file.display().to_string())
    })
}

/// Checks that the data directory holds a genesis, for a node without another source of one.
pub(super) fn kept_genesis(data_dir: &OsStr) -> Result<(), SettingFault> {
    match DataDir::has_genesis_in(Path::new(data_dir)) {
        true => Ok(()),
        false => Err(SettingFault::NoGenesis),
    }
}

/// A peer to dial: host, TCP port and peer id.
pub(super) fn peer_address(address: &str) -> Result<(), SettingFault> {
    let fault = |why: &dyn fmt::Display| {
        let expected = "/ip4/…/tcp/…/p2p/… or /dns4/…/tcp/…/p2p/…";
        Err(ValueFault::wrong(why, expected).of("BOOTSTRAP_PEERS", address))
    };
    let parts: Vec<&str> = address.split('/').collect();
    let ["", kind, host, "tcp", port, "p2p", peer_id] = parts[..] else {
        return fault(&"it does not have these parts");
    };
    let fits = match kind {
        "ip4" => host.parse::<Ipv4Addr>().is_ok(),
        "ip6" => host.parse::<Ipv6Addr>().is_ok(),
        "dns" | "dns4" | "dns6" => !host.is_empty() && !host.contains([' ', ':']),
        _ => return fault(&format!("/{kind}/ is not spoken")),
    };
    if !fits {
        return fault(&format!("{host:?} is not a valid host of that kind"));
    }
    if !port.parse::<u16>().is_ok_and(|port| port > 0) {
        return fault(&format!("{port:?} is not a valid port"));
    }
    match PublicKey::from_peer_id(peer_id) {
        Ok(_) => Ok(()),
        Err(error) => fault(&error),
    }
}

/// Checks that the genesis found in `place` is the one that GENESIS_HASH names; `remedy` says what else
/// may be wrong.
pub(crate) fn pinned(
    place: &str,
    found: Hash,
    pinned: Hash,
    remedy: &'static str,
) -> Result<(), SettingFault> {
    if found == pinned {
        return Ok(());
    }
    Err(SettingFault::OtherGenesis {
        place: place.to_owned(),
        found,
        pinned,
        remedy,
    })
}

/// Advice for a GENESIS_FILE of another chain.
pub(crate) const OTHER_FILE: &str = "specify the file of that chain";
/// Advice for a DATA_DIR of another chain.
pub(crate) const OTHER_DIRECTORY: &str = "choose another data directory";

/// Checks that the genesis in a data directory, if there is one, is the pinned one. An unreadable
/// genesis is reported when the directory is opened.
pub(super) fn kept_genesis_is(data_dir: &OsStr, hash: Hash) -> Result<(), SettingFault> {
    let mut text = Vec::new();
    let path = Path::new(data_dir).join("genesis.json");
    let read =
        File::open(path).and_then(|file| file.take(MAX_CHECKED_BYTES).read_to_end(&mut text));
    match read.map(|_| GenesisDocument::parse(&text)) {
        Ok(Ok(kept)) => {
            let source = format!("DATA_DIR={}", Path::new(data_dir).display());
            pinned(&source, kept.hash(), hash, OTHER_DIRECTORY)
        }
        Ok(Err(_)) | Err(_) => Ok(()),
    }
}

/// Checks that a file is a genesis document with the pinned hash. Its accounts and fees are checked when
/// the chain is opened.
pub(super) fn genesis_file(path: &Path, hash: Option<Hash>) -> Result<(), SettingFault> {
    let file = path.display().to_string();
    let fault = |why: ValueFault| Err(why.of("GENESIS_FILE", &file));
    match fs::metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let detail = format!("{error}; `axolotl genesis make` writes one");
            return fault(ValueFault::Unreadable { detail });
        }
        Err(error) => return fault(ValueFault::unreadable(&error)),
        Ok(found) if !found.is_file() => return fault(ValueFault::Expected("a file")),
        Ok(found) if found.len() > MAX_DOCUMENT_BYTES => {
            return fault(ValueFault::TooLong {
                size: found.len(),
                max: MAX_DOCUMENT_BYTES,
            });
        }
        Ok(found) if found.len() > MAX_CHECKED_BYTES => return Ok(()),
        Ok(_) => {}
    }
    match user_file::read(path) {
        Err(error) => fault(ValueFault::unreadable(&error)),
        Ok(text) => match GenesisDocument::parse(text.as_bytes()) {
            Err(error) => fault(ValueFault::unreadable(&error)),
            Ok(document) => hash.map_or(Ok(()), |hash| {
                let place = format!("GENESIS_FILE={file}");
                pinned(&place, document.hash(), hash, OTHER_FILE)
            }),
        },
    }
}

#[cfg(test)]
mod tests {
    use axolotl_common::KeyPair;

    use super::*;

    fn refused(checked: Result<(), SettingFault>, why: &str) {
        let fault = checked.unwrap_err().to_string();
        assert!(fault.contains(why), "{fault} does not say {why:?}");
    }

    #[test]
    fn registries_are_hosts() {
        for url in [
            "http://registry:9090",
            "http://127.0.0.1:1/",
            "http://[::1]:9",
            "https://registry:9443",
            "https://a:9443, https://b:9443/",
        ] {
            assert_eq!(registry_url(url), Ok(()), "{url}");
        }
        for (url, why) in [
            ("registry:9090", "does not begin with http://"),
            ("https://a:9443,b:9443", "REGISTRY_URL=b:9443"),
            (",", "relative URL"),
            ("registry", "relative URL"),
            ("ftp://registry:9090", "not an HTTP URL"),
            ("http://", "empty host"),
            ("http://registry:9090/api", "path"),
            ("http://registry:9090/?a=b", "path"),
            ("http://me@registry:9090", "user name"),
            ("http://registry:99999", "invalid port"),
        ] {
            refused(registry_url(url), why);
        }
    }

    #[test]
    fn peers_have_a_host_a_port_and_a_key() {
        let id = KeyPair::from_seed(&[1; 32]).public().peer_id();
        for host in ["ip4/10.0.0.1", "ip6/::1", "dns4/node1", "dns/node1.example"] {
            let address = format!("/{host}/tcp/50051/p2p/{id}");
            assert_eq!(peer_address(&address), Ok(()));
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
            ("/ip4/10.0.0.1/tcp/1/p2p/12D3".to_owned(), "BOOTSTRAP_PEERS"),
        ] {
            refused(peer_address(&address), why);
        }
    }

    #[test]
    fn a_genesis_is_a_document() {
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
