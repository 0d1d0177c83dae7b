//! The command against a registry whose nodes fail as a test wants.

use std::{
    collections::BTreeMap,
    fs,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use axolotl_archive::{ArchiveDamage, ArchiveStore, Base, BucketCredentials};
use axolotl_chain::{BlockFeed, Timeline, TimelineAncestry};
use axolotl_common::{
    Hash, Height, Origin,
    registry_api::{ArchivedBlock, ArchiverReport, ArchiverReportResponse, BackupSource, Problem},
    registry_backup,
};
use axolotl_test_chain::{authority, recovery::grow_by};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
};

use super::{
    single::{CHAIN, MANIFEST, REGISTRY},
    target::{BackupDestination, BackupRetention, PARTIAL},
    *,
};
use crate::snapshot::tests::{HIGH_ORIGIN, Workdir};

const PASSWORD: &str = "a password";

/// A body, and the length that its response announces.
type Reply = (Vec<u8>, usize);

fn whole(body: Vec<u8>) -> Reply {
    let length = body.len();
    (body, length)
}

/// A chain of five blocks, a registry in front of it, and a directory for backups.
struct Site {
    place: Workdir,
    registry: RegistryClient,
    /// By path; any other gets an empty body. A problem document is sent with its status.
    replies: Arc<Mutex<BTreeMap<String, Reply>>>,
    asked: Arc<Mutex<Vec<String>>>,
    last_request_head: Arc<Mutex<String>>,
    /// What the registry says of its own backup.
    has_key: Arc<AtomicBool>,
    snapshot: Vec<u8>,
}

impl Site {
    async fn new() -> Self {
        Self::above(Origin::ZERO).await
    }

    async fn above(origin: Origin) -> Self {
        let place = Workdir::above(origin, 5);
        place.export("exported").unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());

        let site = Self {
            registry: RegistryClient::new(
                url.parse().unwrap(),
                axolotl_service::http_client::TlsTrust::System,
                "the-token-of-a-test".parse().ok(),
            )
            .unwrap(),
            replies: Arc::default(),
            asked: Arc::default(),
            last_request_head: Arc::default(),
            has_key: Arc::new(AtomicBool::new(true)),
            snapshot: fs::read(place.path("exported")).unwrap(),
            place,
        };
        let own = registry_backup::encrypt(PASSWORD, Some(&authority()), b"{}");
        site.reply("/backup/registry", whole(own));
        site.reply(
            "/genesis",
            whole(fs::read(site.place.path("genesis.json")).unwrap()),
        );
        let sources = [1, 2, 3].map(|number| source(number, origin.first_block().0));
        site.reply(
            "/backup/sources",
            whole(serde_json::to_vec(&sources).unwrap()),
        );
        site.reply("/nodes/node1/snapshot", whole(site.snapshot.clone()));
        let (replies, asked) = (Arc::clone(&site.replies), Arc::clone(&site.asked));
        let has_key = Arc::clone(&site.has_key);
        let last_request_head = Arc::clone(&site.last_request_head);
        tokio::spawn(async move {
            loop {
                let mut stream = BufReader::new(listener.accept().await.unwrap().0);
                let mut head = String::new();
                while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await.unwrap() > 0
                {
                }
                let length = head
                    .lines()
                    .find_map(|line| line.strip_prefix("content-length: "));
                let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
                stream.read_exact(&mut body).await.unwrap();
                let path = head.split([' ', '?']).nth(1).unwrap().to_owned();
                let (body, length) = replies.lock().get(&path).cloned().unwrap_or_default();
                asked.lock().push(path);
                *last_request_head.lock() = head;
                let status =
                    serde_json::from_slice::<Problem>(&body).map_or(200, |problem| problem.status);
                let head = format!(
                    "HTTP/1.1 {status} Reply\r\nconnection: close\r\ncontent-length: {length}\r\n{}: {}\r\n\r\n",
                    take::HAS_KEY_HEADER,
                    has_key.load(Ordering::SeqCst)
                );
                stream
                    .write_all(&[head.as_bytes(), &body].concat())
                    .await
                    .unwrap();
            }
        });
        site
    }

    fn reply(&self, path: &str, reply: Reply) {
        self.replies.lock().insert(path.to_owned(), reply);
    }

    fn directory(&self) -> PathBuf {
        self.place.path("backups")
    }

    async fn take(
        &self,
        keep: usize,
        password: Option<&str>,
    ) -> anyhow::Result<VerifiedBackupReport> {
        let password = password.map(|text| Password::new(text.to_owned()));
        take::take(
            &self.registry,
            &self.directory(),
            &take_args(keep),
            password.as_ref(),
        )
        .await
    }

    /// Starts an archive with all that a restore needs.
    async fn archive(&self) -> (ArchiveSession, Base) {
        let genesis = self.place.path("genesis.json");
        let (_, spec) = crate::snapshot::genesis_of(&genesis).unwrap();
        let membership = serde_json::json!({
            "genesis_hash": spec.chain.genesis_hash, "authority_key": authority().public(), "quorum": 3, "records": [],
        });
        self.reply("/membership", whole(membership.to_string().into_bytes()));
        self.reply("/genesis/summary", whole(fs::read(genesis).unwrap()));
        let url = BackupUrl::Directory(self.directory());
        let store = ArchiveStore::create(&url, &BucketCredentials::default()).unwrap();
        let password = Password::new(PASSWORD.to_owned());
        let opening =
            ArchiveSession::open(self.registry.clone(), store, None, password, take_args(0));
        let session = Box::pin(opening).await.unwrap();
        session.save_registry(Timeline::ORIGINAL).await.unwrap();
        let base = session.take_base().await.unwrap().base;
        (session, base)
    }

    fn reported(&self) -> String {
        self.asked.lock().last().unwrap().clone()
    }

    /// Returns what the directory holds beside its lock, sorted.
    fn listed(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.directory()).unwrap();
        let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
        paths.retain(|path| !path.ends_with(".axolotl-lock"));
        paths.sort();
        paths
    }

    /// Copies a backup under another name, with a changed manifest.
    fn copy(
        &self,
        of: &VerifiedBackupReport,
        name: &str,
        change: impl FnOnce(&mut Manifest),
    ) -> PathBuf {
        let (path, mut manifest) = (self.directory().join(name), of.manifest.clone());
        fs::create_dir(&path).unwrap();
        fs::copy(of.path.join(CHAIN), path.join(CHAIN)).unwrap();
        name.clone_into(&mut manifest.directory_name);
        "2001-01-01T00:00:00.000Z".clone_into(&mut manifest.started_at_rfc3339);
        change(&mut manifest);
        fs::write(path.join(MANIFEST), serde_json::to_vec(&manifest).unwrap()).unwrap();
        path
    }
}

fn take_args(keep: usize) -> TakeArgs {
    TakeArgs {
        backups_to_keep: NonZeroUsize::new(keep),
        may_remove_last_copy: false,
        state_only: false,
        source_node: None,
        cpu_percent: 100,
        max_bytes_per_second: 1 << 30,
    }
}

fn source(number: u64, oldest: u64) -> BackupSource {
    BackupSource {
        node: NodeId::numbered(number),
        is_validator: true,
        oldest_held_block: Height(oldest),
    }
}

fn failure<T: std::fmt::Debug>(outcome: anyhow::Result<T>) -> String {
    format!("{:#}", outcome.unwrap_err())
}

#[test]
fn a_pruned_node_is_a_source_for_a_full_backup_only_if_no_node_has_every_block() {
    for (oldest, state_only, expected) in [
        ([900, 1, 1], false, &[2, 3][..]),
        ([900, 1, 1], true, &[1, 2, 3]),
        ([900, 500, 500], false, &[2, 3, 1]),
    ] {
        let expected: Vec<NodeId> = expected.iter().copied().map(NodeId::numbered).collect();
        for origin in [Origin::ZERO, HIGH_ORIGIN] {
            let sources = (1..)
                .zip(oldest)
                .map(|(number, oldest)| source(number, origin.height().0 + oldest));
            assert_eq!(
                source::candidates(sources.collect(), state_only, origin),
                expected
            );
        }
    }
}

#[tokio::test]
async fn a_source_that_dies_or_sends_a_damaged_chain_is_followed_by_the_next() {
    let site = Site::new().await;
    let (mut damaged, length) = whole(site.snapshot.clone());
    let half = damaged[..length / 2].to_vec();
    damaged[length / 2] ^= 1;
    site.reply("/nodes/node1/snapshot", (half, length));
    site.reply("/nodes/node2/snapshot", whole(damaged));
    site.reply("/nodes/node3/snapshot", whole(site.snapshot.clone()));
    let good = site.take(1, None).await.unwrap();
    assert_eq!(good.manifest.summary.source_node, NodeId::numbered(3));
    assert!(fs::read(good.path.join(CHAIN)).unwrap() == site.snapshot);
    assert_eq!(site.reported(), "/backup/success");

    // A response that ends early without an error, as when the registry stops.
    site.reply(
        "/nodes/node3/snapshot",
        whole(site.snapshot[..length - 1].to_vec()),
    );
    let text = failure(site.take(1, None).await);
    for part in [
        "node1: chain.snapshot broke off",
        "node2: chain.snapshot: it is",
        "truncated",
    ] {
        assert!(text.contains(part), "{text}");
    }
    assert_eq!(site.reported(), "/backup/failure");
    assert_eq!(site.listed(), [good.path], "the last good backup, alone");
}

#[tokio::test]
async fn a_wrong_password_or_a_second_run_writes_nothing() {
    let site = Site::new().await;
    let text = failure(site.take(0, Some("another")).await);
    assert!(text.contains("the password is not the one"), "{text}");
    assert_eq!(site.listed(), [] as [PathBuf; 0]);

    let running = BackupDestination::open(&site.directory()).unwrap();
    let text = failure(site.take(0, None).await);
    assert!(text.contains("another backup is being written"), "{text}");
    assert!(running.partial().path().is_dir());
}

#[tokio::test]
async fn a_registry_without_a_password_or_a_socket_is_reported_to_need_a_password_file() {
    let site = Site::new().await;
    let problem = r#"{"type":"about:blank","title":"Conflict","status":409,"code":"no_backup_password","detail":"use --password-file"}"#;
    site.reply("/backup/registry", whole(problem.as_bytes().to_vec()));
    let text = failure(site.take(0, Some(PASSWORD)).await);
    assert!(text.contains("needs BACKUP_PASSWORD_FILE"), "{text}");
    let asked = site.asked.lock();
    assert_eq!(
        *asked,
        ["/backup/registry", "/backup/failure"],
        "the password is not sent"
    );
}

#[tokio::test]
async fn a_backup_without_the_authority_key_says_so() {
    let site = Site::new().await;
    let warns =
        |outcome: &VerifiedBackupReport| outcome.text("is valid").contains("needs that signer");
    assert!(!warns(&site.take(0, None).await.unwrap()));

    let keyless = registry_backup::encrypt(PASSWORD, None, b"{}");
    site.reply("/backup/registry", whole(keyless));
    let opened = site.take(0, Some(PASSWORD)).await.unwrap();
    assert!(warns(&opened), "the contents outrank the header");
    site.has_key.store(false, Ordering::SeqCst);
    assert!(warns(&site.take(0, None).await.unwrap()));
}

#[tokio::test]
async fn retention_removes_only_older_backups_of_the_same_chain_and_kind() {
    let site = Site::new().await;
    let first = site.take(0, None).await.unwrap();
    let old = site.copy(&first, "axolotl-old", |_| {});
    let future = site.copy(&first, "axolotl-future", |m| {
        m.started_at_rfc3339.replace_range(..4, "2999");
    });
    let mut kept = vec![
        site.copy(&first, "axolotl-other", |m| m.genesis_hash = Hash([7; 32])),
        site.copy(&first, "axolotl-state", |m| m.summary.is_state_only = true),
        site.copy(&first, "axolotl-renamed", |m| m.directory_name.push('x')),
        site.copy(&first, "axolotl-annotated", |_| {}),
        site.directory().join("axolotl-notes.txt"),
    ];
    fs::write(kept[3].join("README"), "mine").unwrap();
    fs::write(&kept[4], "mine").unwrap();
    // What a killed run leaves.
    site.copy(&first, PARTIAL, |_| {});

    let second = site.take(3, None).await.unwrap();
    assert_eq!(second.removed_backups, [old]);
    let third = site.take(1, None).await.unwrap();
    assert_eq!(third.removed_backups, [future, second.path, first.path]);
    kept.push(third.path);
    kept.sort();
    assert_eq!(site.listed(), kept);
}

#[tokio::test]
async fn retention_spares_backups_with_blocks_that_the_new_one_lacks() {
    for origin in [Origin::ZERO, HIGH_ORIGIN] {
        let (site, pruned) = (Site::above(origin).await, origin.first_block().next());
        let first = site.take(0, None).await.unwrap();
        let height = first.manifest.summary.height;
        let older = site.copy(&first, "axolotl-older", |_| {});
        let higher = site.copy(&first, "axolotl-higher", |m| {
            (m.oldest_block, m.summary.height) = (pruned, height.next());
        });
        let mut new = Manifest {
            oldest_block: pruned,
            ..site.take(0, None).await.unwrap().manifest
        };
        let target = BackupDestination::lock(&site.directory()).unwrap();
        let keep_one = BackupRetention {
            backups_to_keep: NonZeroUsize::MIN,
            may_remove_last_copy: false,
        };
        assert_eq!(target.apply_retention(&new, keep_one), [older]);

        new.oldest_block = origin.first_block();
        assert_eq!(target.apply_retention(&new, keep_one), [first.path]);
        assert!(higher.is_dir());
    }
}

#[tokio::test]
async fn a_backup_dated_by_a_clock_ahead_displaces_no_later_one() {
    let site = Site::new().await;
    let later = site.take(0, None).await.unwrap();
    let ahead = site.copy(&later, "axolotl-ahead", |m| {
        m.started_at_rfc3339 = "2999-01-01T00:00:00.000Z".to_owned();
        m.summary.height.0 -= 1;
    });
    let new = site.take(0, None).await.unwrap().manifest;

    let keep_two = BackupRetention {
        backups_to_keep: NonZeroUsize::new(2).unwrap(),
        may_remove_last_copy: false,
    };
    let target = BackupDestination::lock(&site.directory()).unwrap();
    assert_eq!(target.apply_retention(&new, keep_two), [ahead]);
}

#[tokio::test]
async fn verifying_again_finds_damage_in_each_file() {
    let site = Site::new().await;
    let taken = site.take(0, None).await.unwrap();
    let password_file = site.place.path("password");
    fs::write(&password_file, PASSWORD).unwrap();
    let verify =
        async |password: Option<&Path>| inspect::verify_single(&taken.path, password).await;
    verify(Some(&password_file)).await.unwrap();
    for name in single::FILES {
        let path = taken.path.join(name);
        let bytes = fs::read(&path).unwrap();
        fs::write(&path, &bytes[..bytes.len() - 2]).unwrap();
        let text = failure(verify(None).await);
        assert!(text.contains(name), "{text}");
        fs::write(&path, bytes).unwrap();
    }
    let key = axolotl_common::KeyPair::from_seed(&[77; 32]);
    let foreign = registry_backup::encrypt(PASSWORD, Some(&key), b"{}");
    fs::write(taken.path.join(REGISTRY), foreign).unwrap();

    let text = failure(verify(Some(&password_file)).await);
    assert!(text.contains("not the authority key"), "{text}");
}

#[test]
fn the_pause_between_listings_grows_with_the_archive() {
    let pauses = [0, 100, 6_000, usize::MAX].map(|count| follow::list_pause(count).as_secs());
    assert_eq!(pauses, [10, 10, 600, 3_600]);
}

#[tokio::test]
async fn the_archiver_reports_a_block_as_restorable_only_after_the_registry_backup_is_saved() {
    let (site, revision) = (Site::new().await, Hash([7; 32]));
    let receipt = serde_json::to_vec(&ArchiverReportResponse {
        registry_backup_revision: revision,
        is_site_behind_archive: false,
        timeline_to_disown: None,
    })
    .unwrap();
    site.reply("/backup/progress", whole(receipt));
    for (is_saved, calls) in [(false, 1), (true, 2)] {
        site.asked.lock().clear();
        let progress = ArchiverReport {
            newest_restorable_block: Some(ArchivedBlock {
                height: Height(5),
                timestamp: 0,
                was_head_of_source_node: true,
            }),
            ..Default::default()
        };
        let save = async |current: Hash| {
            assert_eq!((current, site.asked.lock().len()), (revision, 1));
            anyhow::ensure!(is_saved, "the storage failed");
            anyhow::Ok(())
        };
        let reported = Box::pin(follow::report(&site.registry, progress, save)).await;
        assert_eq!(reported.is_ok(), is_saved);
        assert_eq!(site.asked.lock().len(), calls);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_stream_of_new_blocks_is_exempt_from_the_limits() {
    const BYTES: usize = 1 << 20;
    let site = Site::new().await;
    let (mut session, _) = site.archive().await;
    session.options.cpu_percent = 1;
    session.options.max_bytes_per_second = 1;
    site.reply("/nodes/node1/blocks", whole(vec![0; BYTES]));
    let node = NodeId::numbered(1);

    drop(session.open_block_stream(&node, Height(1)).await.unwrap());
    assert!(site.last_request_head.lock().contains("cpu_percent=1 "));

    let mut live = session.open_live_stream(&node, Height(1)).await.unwrap();
    assert!(site.last_request_head.lock().contains("cpu_percent=100 "));
    let read_all = async { while live.chunk().await.unwrap().is_some() {} };
    let read = tokio::time::timeout(Duration::from_mins(1), read_all).await;
    read.expect("at the limited rate this takes days");
    assert_eq!(live.received_bytes, BYTES as u64);
}

fn pending(session: &ArchiveSession) -> Vec<ArchiveDamage> {
    let all = session.scrub_findings.pending().into_iter();
    all.map(|one| one.finding.damage).collect()
}

fn lost_from(session: &ArchiveSession) -> Option<Height> {
    let mut progress = ArchiverReport::default();
    session
        .scrub_findings
        .add_to_report(&mut progress, "the archive");
    progress.first_unrestorable_block
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_archived_genesis_or_registry_backup_is_repaired_once_found_to_be_corrupt() {
    let (site, line) = (Site::new().await, TimelineAncestry::default());
    let (session, base) = site.archive().await;
    let only_entry = |path: PathBuf| path.read_dir().unwrap().next().unwrap().unwrap().path();
    let registry = only_entry(only_entry(site.directory().join("registry")));
    for (part, path) in [
        (ArchiveDamage::Genesis, site.directory().join("genesis.age")),
        (ArchiveDamage::Registry, registry),
    ] {
        // Even root cannot open a link to itself.
        fs::remove_file(&path).unwrap();
        std::os::unix::fs::symlink(&path, &path).unwrap();
        scrub::pass(&session, &line, base.height());
        assert!(!repair::repair_pending(&session, &line, &base).await);
        assert_eq!(pending(&session), [ArchiveDamage::Unreadable(part.into())]);

        fs::remove_file(&path).unwrap();
        fs::write(&path, "rotten").unwrap();
        assert!(!repair::repair_pending(&session, &line, &base).await);
        scrub::pass(&session, &line, base.height());
        assert_eq!((pending(&session), lost_from(&session)), (vec![], None));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_snapshot_is_deleted_only_after_its_replacement_is_read_back_intact() {
    let (site, line) = (Site::new().await, TimelineAncestry::default());
    let (session, first) = site.archive().await;
    let path = |base: &Base| site.directory().join(base.name());
    fs::write(path(&first), "rotten").unwrap();
    scrub::pass(&session, &line, first.height());
    assert!(repair::repair_pending(&session, &line, &first).await);

    let second = session.take_base().await.unwrap().base;
    fs::write(path(&second), "rotten").unwrap();
    repair::repair_pending(&session, &line, &second).await;
    assert_eq!(lost_from(&session), Some(Height(0)));
    assert!(path(&first).exists());
    assert!(repair::repair_pending(&session, &line, &second).await);

    // It counts as newer than the findings, although the clock was set back.
    let third = Base {
        started_at_unix_secs: 1,
        ..session.take_base().await.unwrap().base
    };
    assert!(!repair::repair_pending(&session, &line, &third).await);
    assert!(pending(&session).is_empty());
    let exists = [&first, &second, &third].map(|base| path(base).exists());
    assert_eq!(exists, [false, false, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn archive_gap_filling_and_retention_work_for_a_chain_whose_first_block_is_above_0() {
    let (site, line) = (Site::above(HIGH_ORIGIN).await, TimelineAncestry::default());
    let (mut session, first) = site.archive().await;
    let (chain, end) = (site.place.chain("node"), Height(first.height().0 + 3));
    grow_by(&chain, end.0, &[1, 2, 3]);
    let (mut feed, mut frames) = (BlockFeed::new(chain.clone(), first.height()), Vec::new());
    while !feed.is_at_head() {
        frames.extend_from_slice(&feed.next_frame().unwrap());
    }
    site.reply("/nodes/node1/blocks", whole(frames));
    scrub::pass(&session, &line, end);
    assert_eq!(lost_from(&session), Some(first.height().next()));
    assert!(!repair::repair_pending(&session, &line, &first).await);
    let catalog = session.archive.recent_catalog(&line).unwrap();
    assert_eq!(catalog.restorable_ranges(&line), [first.height()..=end]);

    let mut snapshot: Vec<u8> = Vec::new();
    chain.close().unwrap();
    chain.snapshots().stream(&mut snapshot, true).unwrap();
    site.reply("/nodes/node1/snapshot", whole(snapshot));
    let second = session.take_base().await.unwrap().base;
    session.options.backups_to_keep = Some(NonZeroUsize::MIN);
    session.apply_retention(&line);
    let catalog = session.archive.catalog(&mut Vec::new()).unwrap();
    assert_eq!(
        (catalog.base_snapshots, catalog.segments),
        (vec![second], vec![])
    );
}
