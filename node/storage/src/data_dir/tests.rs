use std::{assert_matches, fs, os::unix::fs::PermissionsExt};

use axolotl_common::{
    Member,
    genesis::{AxolotlGenesis, dev_genesis},
};

use super::*;
use crate::genesis_file::read_genesis;

fn genesis(timestamp: u64) -> Vec<u8> {
    let member = Member {
        node_id: NodeId::numbered(1),
        public_key: KeyPair::from_seed(&[1; 32]).public(),
        volume_id: VolumeId([1; 16]),
    };
    let axolotl: AxolotlGenesis =
        serde_json::from_value(serde_json::json!({ "validators": [member] })).unwrap();
    serde_json::to_vec_pretty(&dev_genesis(&axolotl, timestamp)).unwrap()
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn a_directory_keeps_its_identity_across_restarts() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("deep/data");
    let mut first = DataDir::open(&path).unwrap();
    assert_eq!(
        (first.incarnation(), first.label(), first.was_stopped()),
        (1, None, false)
    );
    assert!(first.log_matches_volume());
    assert_eq!((mode(&path), mode(&path.join("node.key"))), (0o700, 0o600));
    first.set_label(NodeId::numbered(7)).unwrap();
    first.write_record("seal", b"one").unwrap();
    first.write_record("seal", b"two").unwrap();
    first.mark_stopped().unwrap();
    let (key, volume) = (first.key().public(), first.volume_id());
    drop(first);

    let second = DataDir::open(&path).unwrap();
    assert_eq!((second.key().public(), second.volume_id()), (key, volume));
    assert_eq!((second.incarnation(), second.was_stopped()), (2, true));
    assert_eq!(second.label(), Some(&NodeId::numbered(7)));
    assert_eq!(second.record("seal").unwrap(), Some(b"two".to_vec()));
    assert_eq!(second.record("ballot").unwrap(), None);
    assert!(second.remove_record("seal").unwrap());
    assert!(second.record("../node.key").is_err());
    assert_eq!(DataDir::identity(&path).unwrap().volume_id, volume);
    drop(second);
    assert!(!DataDir::open(&path).unwrap().was_stopped());
}

#[test]
fn only_a_writable_open_raises_the_version() {
    let root = tempfile::tempdir().unwrap();
    let file = root.path().join("version");
    let version = || fs::read_to_string(&file).unwrap();
    drop(DataDir::open(root.path()).unwrap());
    assert_eq!(version(), "3\n");

    for older in ["1\n", "2\n"] {
        fs::write(&file, older).unwrap();
        drop(DataDir::inspect(root.path(), None).unwrap());
        drop(DataDir::inspect_without_key(root.path()).unwrap());
        assert_eq!(version(), older);

        drop(DataDir::open(root.path()).unwrap());
        assert_eq!(version(), "3\n");
    }
}

#[test]
fn a_second_process_learns_who_holds_the_lock() {
    let root = tempfile::tempdir().unwrap();
    let _first = DataDir::open(root.path()).unwrap();
    let error = DataDir::open(root.path()).unwrap_err().to_string();
    let pid = format!("process {}", std::process::id());
    assert!(error.contains(&pid), "{error}");
}

#[test]
fn each_damaged_file_gives_a_specific_error() {
    let cases: [(&str, Option<&[u8]>, &str); 10] = [
        ("version", Some(b"4\n"), "newer release"),
        ("version", Some(b"x"), "not a valid version"),
        ("version", Some(b"0\n"), "not a valid version"),
        ("node.key", None, "missing"),
        ("node.key", Some(b"abcd"), "64 hexadecimal"),
        ("node.key", Some(&[b'1'; 64]), "belongs to"),
        ("volume.json", Some(b"{}"), "volume.json is damaged"),
        ("incarnation", Some(b"many\n"), "larger than all"),
        ("incarnation", Some(b"7"), "trailing newline is missing"),
        ("label", Some(b"node7 00000000\n"), "checksum"),
    ];
    for (name, bytes, expected) in cases {
        let root = tempfile::tempdir().unwrap();
        drop(DataDir::open(root.path()).unwrap());
        match bytes {
            Some(bytes) => fs::write(root.path().join(name), bytes).unwrap(),
            None => fs::remove_file(root.path().join(name)).unwrap(),
        }
        let error = DataDir::open(root.path()).unwrap_err().to_string();
        assert!(error.contains(expected), "{name}: {error}");
    }
}

#[test]
fn a_deleted_or_recreated_consensus_log_is_detected() {
    let root = tempfile::tempdir().unwrap();
    drop(DataDir::open(root.path()).unwrap());
    fs::remove_dir_all(root.path().join("consensus")).unwrap();
    assert!(!DataDir::open(root.path()).unwrap().log_matches_volume());
    // A newly created log belongs to no volume.
    let log = super::super::consensus_log::ConsensusLog::open(&root.path().join("consensus"));
    drop(log.unwrap());
    assert!(!DataDir::open(root.path()).unwrap().log_matches_volume());
}

#[test]
fn an_interrupted_initialisation_starts_over_unless_the_directory_has_blocks() {
    let root = tempfile::tempdir().unwrap();
    let key = DataDir::open(root.path()).unwrap().key().public();
    fs::remove_file(root.path().join("version")).unwrap();
    assert_ne!(DataDir::open(root.path()).unwrap().key().public(), key);
    fs::create_dir(root.path().join("blocks")).unwrap();
    fs::remove_file(root.path().join("version")).unwrap();
    let error = DataDir::open(root.path()).unwrap_err().to_string();
    assert!(error.contains("there are blocks"), "{error}");
}

#[test]
fn a_damaged_record_is_refused() {
    let root = tempfile::tempdir().unwrap();
    let dir = DataDir::open(root.path()).unwrap();
    dir.write_record("seal", b"sealed").unwrap();
    let path = root.path().join("records/seal");
    let whole = fs::read(&path).unwrap();
    for at in 0..whole.len() {
        let mut bytes = whole.clone();
        bytes[at] ^= 1;
        fs::write(&path, &bytes).unwrap();
        assert!(dir.record("seal").is_err(), "byte {at}");
        fs::write(&path, &whole[..at]).unwrap();
        assert!(dir.record("seal").is_err(), "cut at {at}");
    }
}

#[test]
fn another_chain_is_refused() {
    let root = tempfile::tempdir().unwrap();
    let dir = DataDir::open(root.path()).unwrap();
    assert_eq!(dir.genesis().unwrap(), None);
    let document = dir.set_genesis(&genesis(1)).unwrap();
    assert_eq!(dir.genesis().unwrap(), Some(document));
    assert_eq!(
        fs::read(root.path().join("genesis.json")).unwrap(),
        genesis(1)
    );
    dir.set_genesis(&genesis(1)).unwrap();
    let error = dir.set_genesis(&genesis(2)).unwrap_err().to_string();
    assert!(error.contains("use another data directory"), "{error}");
    assert_matches!(dir.set_genesis(b"{}"), Err(DataDirError::Genesis { .. }));
}

#[test]
fn a_genesis_file_is_read_when_it_is_new_or_has_changed() {
    let (root, files) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let dir = DataDir::open(root.path()).unwrap();
    let path = files.path().join("mine.json");
    fs::write(&path, genesis(1)).unwrap();
    assert_eq!(dir.genesis_taken_from(&path).unwrap(), None);
    assert_eq!(dir.genesis_head().unwrap(), None);
    let head = read_genesis(&path, files.path()).unwrap();
    dir.import_genesis(&path, &head).unwrap();
    assert_eq!(fs::read(dir.genesis_path()).unwrap(), genesis(1));
    let whole = dir.genesis().unwrap().unwrap();
    assert_eq!(head.document.hash(), whole.hash());
    assert_eq!(head.document.value().get("alloc"), None);
    let known = dir.genesis_taken_from(&path).unwrap().unwrap();
    assert_eq!(known.document, head.document);
    assert_eq!(
        (known.state_root, known.balance_totals),
        (head.state_root, head.balance_totals)
    );

    // A record that is lost or damaged is made again.
    let record = root.path().join("records/genesis");
    fs::write(&record, "damaged").unwrap();
    assert_eq!(dir.genesis_taken_from(&path).unwrap(), None);
    assert_eq!(dir.genesis_head().unwrap(), Some(known.clone()));
    dir.import_genesis(&path, &head).unwrap();
    assert_eq!(dir.genesis_taken_from(&path).unwrap(), Some(known));

    // Another document, of which the length alone differs for certain.
    fs::write(&path, genesis(1_000_000)).unwrap();
    assert_eq!(dir.genesis_taken_from(&path).unwrap(), None);
    let other = read_genesis(&path, files.path()).unwrap();
    let error = dir.import_genesis(&path, &other).unwrap_err();
    assert_matches!(error, DataDirError::OtherChain { .. });

    // The copy in the directory is compared with its hash when it has changed.
    for damaged in [&genesis(1_000_000)[..], b"{\"config\":", b"{}"] {
        fs::write(dir.genesis_path(), damaged).unwrap();
        let error = dir.genesis_head().unwrap_err();
        assert_matches!(error, DataDirError::Damaged { .. });
    }
}

#[test]
fn an_encrypted_key_needs_its_password() {
    let root = tempfile::tempdir().unwrap();
    let key_file = root.path().join("node.key");
    let open = |password| DataDir::open_with(root.path(), password).map(|dir| dir.key().public());
    let key = open(Some("password")).unwrap();
    let text = fs::read_to_string(&key_file).unwrap();
    assert!(text.starts_with("encrypted:"), "{text}");
    assert_eq!(open(Some("password")).unwrap(), key);
    for (password, expected) in [(None, "KEY_PASSWORD_FILE"), (Some("other"), "is wrong")] {
        let error = open(password).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(DataDir::identity(root.path()).unwrap().public_key, key);

    let change = |old, new| DataDir::change_key_password(root.path(), old, new);
    assert!(change(None, None).is_err(), "decrypted without a password");
    change(Some("password"), None).unwrap();
    assert_eq!(open(None).unwrap(), key);
    change(None, Some("other")).unwrap();
    assert_eq!(open(Some("other")).unwrap(), key);
    let running = DataDir::open_with(root.path(), Some("other")).unwrap();
    let error = change(Some("other"), None).unwrap_err();
    assert_matches!(error, DataDirError::Locked { .. });
    drop(running);
}

#[test]
fn a_truncated_genesis_hash_file_is_reported_as_damaged() {
    let root = tempfile::tempdir().unwrap();
    let dir = DataDir::open(root.path()).unwrap();
    dir.set_genesis(&genesis(1)).unwrap();
    dir.genesis_head().unwrap().unwrap();
    let path = root.path().join("genesis.hash");
    let whole = fs::read(&path).unwrap();
    for length in 0..whole.len() {
        fs::write(&path, &whole[..length]).unwrap();
        let head = dir.genesis_head();
        let is_found = matches!(head, Err(DataDirError::Damaged { .. }));
        assert!(is_found, "cut at {length}: {head:?}");
    }
}

/// Replaces the contents of a file and keeps its time stamp, as a fault of the disk does.
fn overwrite(path: &std::path::Path, bytes: &[u8]) {
    let modified = fs::metadata(path).unwrap().modified().unwrap();
    fs::write(path, bytes).unwrap();
    let file = fs::File::open(path).unwrap();
    file.set_modified(modified).unwrap();
}

#[test]
fn the_scrub_finds_damage_that_keeps_size_and_time_of_the_genesis() {
    for has_checksum in [true, false] {
        let [root, files] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (dir, given) = (
            DataDir::open(root.path()).unwrap(),
            files.path().join("given"),
        );
        dir.scrub_genesis().unwrap();
        fs::write(&given, genesis(1)).unwrap();
        let head = read_genesis(&given, files.path()).unwrap();
        dir.import_genesis(&given, &head).unwrap();
        dir.scrub_genesis().unwrap();
        if !has_checksum {
            // The record as earlier releases wrote it.
            let record = dir.record("genesis").unwrap().unwrap();
            let mut record: serde_json::Value = serde_json::from_slice(&record).unwrap();
            record.as_object_mut().unwrap().remove("integrity").unwrap();
            dir.write_record("genesis", record.to_string().as_bytes())
                .unwrap();
        }

        overwrite(&dir.genesis_path(), &genesis(2));
        // A start neither sees the damage nor takes a new checksum.
        dir.import_genesis(&given, &head).unwrap();
        for found in [
            dir.scrub_genesis(),
            dir.genesis_head().map(drop),
            dir.scrub_genesis(),
        ] {
            assert_matches!(found, Err(DataDirError::Damaged { .. }));
        }

        // Another node's copy may be formatted differently.
        overwrite(&dir.genesis_path(), &[&genesis(1)[..], b"\n"].concat());
        dir.scrub_genesis().unwrap();
        let repaired = dir.genesis_taken_from(&given).unwrap().unwrap();
        assert_eq!(repaired.document, head.document);
    }
}

#[test]
fn a_genesis_summary_substitutes_for_the_full_genesis_file_until_that_arrives() {
    let [root, next, files] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let path = files.path().join("genesis.json");
    fs::write(&path, genesis(1)).unwrap();
    let head = read_genesis(&path, files.path()).unwrap();
    let summary = head.summary().unwrap();
    let dir = DataDir::open(root.path()).unwrap();
    assert!(!DataDir::has_genesis_in(root.path()));
    let taken = dir.set_summary(&summary).unwrap();
    assert!(DataDir::has_genesis_in(root.path()) && !dir.genesis_path().exists());
    assert_eq!(
        (&taken.document, taken.state_root),
        (&head.document, head.state_root)
    );
    assert_eq!(dir.genesis_head().unwrap(), Some(taken));
    let other = DataDir::open(next.path()).unwrap();
    dir.copy_genesis_to(&other).unwrap();
    let given = other.genesis_head().unwrap().unwrap();
    assert_eq!(given.document, head.document);

    fs::write(&path, genesis(2)).unwrap();
    let strange = read_genesis(&path, files.path()).unwrap();
    let error = dir.import_genesis(&path, &strange).unwrap_err();
    assert_matches!(error, DataDirError::OtherChain { .. });
    fs::write(&path, genesis(1)).unwrap();
    let head = read_genesis(&path, files.path()).unwrap();
    dir.import_genesis(&path, &head).unwrap();
    assert_eq!(fs::read(dir.genesis_path()).unwrap(), genesis(1));
    dir.copy_genesis_to(&other).unwrap();
    assert!(other.genesis_path().exists());

    let damaged = next.path().join("genesis.summary.json");
    fs::remove_file(other.genesis_path()).unwrap();
    fs::write(damaged, b"{}").unwrap();
    let error = other.genesis_head().unwrap_err();
    assert_matches!(error, DataDirError::Damaged { .. });
}

#[test]
fn losing_the_consensus_log_or_a_stored_promise_is_detected_at_every_later_start() {
    for lost in [
        "consensus/00000000000000000000.log",
        "consensus/kept",
        "records/promises",
    ] {
        let dir = tempfile::tempdir().unwrap();
        let run = || {
            let data = DataDir::open(dir.path()).unwrap();
            let (mut log, _) = crate::ConsensusLog::open(&data.consensus_dir()).unwrap();
            log.append_pinned(Default::default(), Default::default(), b"seal")
                .unwrap();
            log.sync().unwrap();
            data.write_record("promises", b"promise").unwrap();
            data.note_commitments().unwrap();
            data.log_matches_volume()
        };
        assert!(run());
        std::fs::remove_file(dir.path().join(lost)).unwrap();
        assert_eq!([run(), run()], [false, false], "{lost}");
    }
}
