use axolotl_chain::{RecordActivationError, SnapshotFileError};
use axolotl_common::{
    Height, Member, NodeId, Origin, SignedRecord,
    recovery::{ChainRestartFault, InvalidRecord, RecordRejection},
};
use axolotl_storage::{DataDir, data_dir::VolumeIdentity};
use axolotl_test_chain::{
    recovery::{grow_by, key},
    spec_of,
};

use super::*;
use crate::{
    approvals::RecordsArgs,
    authority::{ApproveRestartArgs, HolderArgs, approve_restart},
};

/// Seeds of the offline keys of a chain, of which two decide.
const HOLDERS: [u8; 3] = [101, 102, 103];

/// An origin above 2^32, whose third block outgrows the padding of an archive's names.
pub(crate) const HIGH_ORIGIN: Origin = Origin::at(Height(10_u64.pow(12) - 3));

/// A directory with a genesis document, and a stopped node of its chain.
pub(crate) struct Workdir(tempfile::TempDir);

impl Workdir {
    /// Makes the node, with so many blocks.
    pub(crate) fn new(blocks: u64) -> Self {
        Self::above(Origin::ZERO, blocks)
    }

    /// Makes the node, with so many blocks above an origin.
    pub(crate) fn above(origin: Origin, blocks: u64) -> Self {
        let place = Self(tempfile::tempdir().unwrap());
        let (spec, _) = spec_of(1_000, &[1, 2, 3, 4]);
        let mut genesis = spec.genesis.value().clone();
        if !origin.is_zero() {
            genesis["number"] = json!(format!("{:#x}", origin.height().0));
            genesis["parentHash"] = json!(format!("0x{}", "07".repeat(32)));
        }
        let keys = HOLDERS.map(|seed| key(seed).public());
        genesis["axolotl"]["offlineKeys"] = json!({ "keys": keys, "threshold": 2 });
        let text = serde_json::to_vec(&genesis).unwrap();
        fs::write(place.path("genesis.json"), &text).unwrap();
        let dir = DataDir::open(&place.path("node")).unwrap();
        dir.set_genesis(&text).unwrap();
        grow_by(&place.chain("node"), origin.height().0 + blocks, &[1, 2, 3]);
        dir.mark_stopped().unwrap();
        place
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn chain(&self, node: &str) -> Chain {
        let genesis = self.path("genesis.json");
        let (_, spec) = genesis_of(&genesis).unwrap();
        open_chain(
            &self.path(node),
            spec,
            GenesisState::File(genesis),
            DiskAccess::ReadWrite,
        )
        .unwrap()
    }

    fn identity(&self, node: &str) -> VolumeIdentity {
        DataDir::identity(&self.path(node)).unwrap()
    }

    pub(crate) fn export(&self, file: &str) -> anyhow::Result<()> {
        run_alone(SnapshotArgs {
            command: SnapshotCommand::Export(ExportArgs {
                snapshot_output_file: self.path(file),
                data_dir: self.path("node"),
                password: KeyPasswordArgs::default(),
                should_include_blocks: true,
                output: OutputArgs { json: true },
            }),
        })
    }

    fn import(&self, file: &str, node: &str) -> anyhow::Result<()> {
        run_alone(SnapshotArgs {
            command: SnapshotCommand::Import(ImportArgs {
                file: self.path(file),
                genesis_file: self.path("genesis.json"),
                data_dir: self.path(node),
                password: KeyPasswordArgs::default(),
                output: OutputArgs { json: false },
            }),
        })
    }

    fn verify(&self, file: &str) -> anyhow::Result<()> {
        run_alone(SnapshotArgs {
            command: SnapshotCommand::Verify(VerifyArgs {
                file: self.path(file),
                genesis_file: self.path("genesis.json"),
                epoch_records_output_file: None,
                output: OutputArgs { json: true },
            }),
        })
    }
}

#[test]
fn a_chain_moves_to_a_new_node() {
    let place = Workdir::new(5);
    place.export("file").unwrap();
    assert!(!place.path("file.tmp").exists());
    place.verify("file").unwrap();
    place.import("file", "copy").unwrap();
    let (old, new) = (place.identity("node"), place.identity("copy"));
    assert_ne!(old.public_key, new.public_key);
    assert_ne!(old.volume_id, new.volume_id);
    for node in ["node", "copy"] {
        let dir = DataDir::open(&place.path(node)).unwrap();
        assert!(dir.was_stopped() && dir.log_matches_volume(), "{node}");
        assert!(dir.genesis().unwrap().is_some(), "{node}");
    }
    let (chain, copy) = (place.chain("node"), place.chain("copy"));
    assert_eq!(copy.head().hash, chain.head().hash);
    let blocks = |chain: &Chain| chain.raw_blocks(Height(1), 10, 1 << 20).unwrap();
    assert_eq!(blocks(&copy), blocks(&chain));
    assert_eq!(blocks(&copy).len(), 5);
    drop((chain, copy));

    // What is there is never replaced.
    let error = place.import("file", "copy").unwrap_err();
    assert!(error.to_string().contains("not empty"), "{error}");
    assert_eq!(place.identity("copy"), new);
}

#[test]
fn a_dump_overwrites_nothing_and_leaves_no_partial_output() {
    let place = Workdir::new(3);
    let dump_with = |genesis: Option<&str>| {
        dump::run(&DumpArgs {
            dump_output_file: place.path("state"),
            data_dir: place.path("node"),
            genesis_file: genesis.map(|name| place.path(name)),
            password: KeyPasswordArgs::default(),
            output: OutputArgs { json: false },
        })
    };
    fs::write(place.path("cut.json"), "{").unwrap();
    for genesis in ["cut.json", "missing.json"] {
        dump_with(Some(genesis)).unwrap_err();
        assert!(!place.path("state").exists() && !place.path("state.tmp").exists());
    }
    // The directory of another run stays.
    fs::create_dir(place.path("state.tmp")).unwrap();
    dump_with(None).unwrap_err();
    fs::remove_dir(place.path("state.tmp")).unwrap();

    dump_with(None).unwrap();
    assert!(place.path("state").exists() && !place.path("state.tmp").exists());
    assert!(DataDir::open(&place.path("node")).unwrap().was_stopped());
    let error = dump_with(None).unwrap_err();
    assert!(error.is::<UsageError>(), "{error:?}");
}

#[test]
fn a_link_in_place_of_the_unfinished_file_is_not_followed() {
    let place = Workdir::new(1);
    fs::write(place.path("other"), "of somebody else").unwrap();
    std::os::unix::fs::symlink(place.path("other"), place.path("file.tmp")).unwrap();
    place.export("file").unwrap();
    let other = fs::read_to_string(place.path("other")).unwrap();
    assert_eq!(other, "of somebody else");
    place.verify("file").unwrap();
}

#[test]
fn a_failed_command_leaves_no_partial_output() {
    let place = Workdir::new(3);
    place.export("file").unwrap();
    let whole = fs::read(place.path("file")).unwrap();
    // The last record is missing: everything was taken over already.
    fs::write(place.path("cut"), &whole[..whole.len() - 5]).unwrap();
    fs::create_dir(place.path("mounted")).unwrap();
    for node in ["new", "mounted"] {
        let error = place.import("cut", node).unwrap_err();
        let why = error.downcast_ref::<SnapshotFileError>();
        assert!(
            matches!(why, Some(SnapshotFileError::Truncated(_))),
            "{error:?}"
        );
    }
    assert!(!place.path("new").exists());
    assert_eq!(fs::read_dir(place.path("mounted")).unwrap().count(), 0);

    let empty = Workdir::new(0);
    let error = empty.export("file").unwrap_err();
    let why = error.downcast_ref::<SnapshotFileError>();
    assert!(
        matches!(why, Some(SnapshotFileError::NoBlocks)),
        "{error:?}"
    );
    assert!(!empty.path("file").exists() && !empty.path("file.tmp").exists());
}

#[test]
fn the_chain_of_a_running_node_is_not_exported() {
    let place = Workdir::new(1);
    let running = DataDir::open(&place.path("node")).unwrap();
    let error = place.export("file").unwrap_err();
    let why = error.downcast_ref::<stopped::NodeIsRunning>().unwrap();
    assert_eq!(why.pid, std::process::id().to_string());
    drop(running);
    place.export("file").unwrap();
}

#[test]
fn a_lost_chain_is_continued_by_a_new_validator() {
    let place = Workdir::new(5);
    place.export("file").unwrap();
    place.import("file", "new").unwrap();
    let new = place.identity("new");
    fs::write(place.path("authority"), hex::encode([99_u8; 32])).unwrap();
    let restart = |command| {
        run_alone(SnapshotArgs {
            command: SnapshotCommand::Restart(command),
        })
    };
    let sign = |accept_data_loss| {
        restart(RestartCommand::Sign(Box::new(SignArgs {
            owner_endorsement_files: Vec::new(),
            old_node_rpc_urls: Vec::new(),
            restart_record_output_file: place.path("restart.json"),
            data_dir: place.path("new"),
            password: KeyPasswordArgs::default(),
            new_validators: vec![Member {
                node_id: NodeId::numbered(9),
                public_key: new.public_key,
                volume_id: new.volume_id,
            }],
            authority_key_file: Some(place.path("authority")),
            authority_signing_program: Default::default(),
            authority_appointment_file: None,
            new_epoch: None,
            accept_data_loss,
            output: OutputArgs { json: true },
        })))
    };
    let error = sign(false).unwrap_err();
    assert!(error.is::<UsageError>(), "{error:?}");
    sign(true).unwrap();
    let apply = || {
        restart(RestartCommand::Apply(ApplyArgs {
            restart_record_file: place.path("restart.json"),
            data_dir: place.path("new"),
            password: KeyPasswordArgs::default(),
            output: OutputArgs { json: false },
        }))
    };
    let approve = |seed: u8, file: &str| {
        let key = place.path(&format!("offline{seed}"));
        fs::write(&key, hex::encode([seed; 32])).unwrap();
        let holder = HolderArgs {
            genesis_file: place.path("genesis.json"),
            signing_key: key.into(),
            shared_decision_file: place.path(file),
            output: OutputArgs { json: false },
        };
        let records = RecordsArgs::default();
        tokio::runtime::Runtime::new()
            .unwrap()
            .block_on(approve_restart(&ApproveRestartArgs {
                offline_key_holder: holder,
                signed_records: records,
            }))
    };
    // The second holder has lost the key.
    for seed in [HOLDERS[0], HOLDERS[2]] {
        let error = apply().unwrap_err();
        let Some(RecordActivationError::Rejected(RecordRejection::Invalid(
            InvalidRecord::Restart(why),
        ))) = error.downcast_ref()
        else {
            panic!("{error:?}");
        };
        assert_eq!(*why, ChainRestartFault::NotApproved);
        approve(seed, "restart.json").unwrap();
    }
    // Another restart of the same epoch would make a second chain.
    let text = fs::read(place.path("restart.json")).unwrap();
    let mut other: SignedRecord = serde_json::from_slice(&text).unwrap();
    other.record.members[0].node_id = NodeId::numbered(99);
    fs::write(
        place.path("other.json"),
        serde_json::to_vec(&other).unwrap(),
    )
    .unwrap();
    let error = approve(HOLDERS[0], "other.json").unwrap_err().to_string();
    assert!(error.contains("another record was signed"), "{error}");
    // Nobody has to repeat it, but may.
    for _ in 0..2 {
        apply().unwrap();
    }
    let dir = DataDir::open(&place.path("new")).unwrap();
    assert!(dir.was_stopped() && dir.log_matches_volume());
    let head = place.chain("new").head();
    let members = head.next_block_validators.members();
    assert_eq!((head.height(), members.len()), (Height(5), 1));
    assert_eq!(members[0].public_key, new.public_key);
}

#[test]
fn a_snapshot_holds_every_block_after_the_genesis_even_if_the_genesis_height_is_above_0() {
    for origin in [Origin::ZERO, HIGH_ORIGIN] {
        let place = Workdir::above(origin, 5);
        let genesis = outline::GenesisOutline::read(&place.path("genesis.json"));
        assert_eq!(genesis.unwrap().genesis_height, origin);
        place.export("file").unwrap();
        place.verify("file").unwrap();
        place.import("file", "copy").unwrap();
        let copy = place.chain("copy");
        assert_eq!(copy.head().hash, place.chain("node").head().hash);
        assert_eq!(copy.oldest_block(), origin.first_block());
    }
}

fn run_alone(args: SnapshotArgs) -> anyhow::Result<()> {
    assert_eq!(run(args, &SettingSources::default())?, ExitCode::SUCCESS);
    Ok(())
}
