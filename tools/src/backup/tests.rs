//! The command against a registry whose nodes fail as a test wants.

mod runs;

use std::{
    collections::BTreeMap,
    fs,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use axolotl_archive::{ArchiveDamage, ArchiveStore, Base, BucketCredentials};
use axolotl_chain::{BlockFeed, Chain, Timeline, TimelineAncestry};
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

use super::*;
use crate::snapshot::tests::{HIGH_ORIGIN, Workdir};

const PASSWORD: &str = "a password";

/// A body, and the length that its response announces.
type Reply = (Vec<u8>, usize);

fn whole(body: Vec<u8>) -> Reply {
    let length = body.len();
    (body, length)
}

/// Returns a node's answer to a request for blocks; `None` for any other request.
fn frames(chain: Chain, request_head: &str) -> Option<Vec<u8>> {
    let (_, query) = request_head.split_once("/blocks?from=")?;
    let from = Height(query.split('&').next()?.parse().ok()?);
    let mut feed = BlockFeed::new(chain, from).with_results(query.contains("receipts=true"));
    let mut frames = Vec::new();
    while !feed.is_at_head() {
        frames.extend_from_slice(&feed.next_frame().unwrap());
    }
    Some(frames)
}

/// A chain of five blocks, a registry in front of it, and a directory for backups.
struct Site {
    place: Workdir,
    registry: RegistryClient,
    /// By path; any other gets an empty body. A problem document is sent with its status.
    replies: Arc<Mutex<BTreeMap<String, Reply>>>,
    asked: Arc<Mutex<Vec<String>>>,
    last_request_head: Arc<Mutex<String>>,
    /// The chain whose blocks the nodes stream, unless `replies` has that path.
    streamed_chain: Arc<Mutex<Option<Chain>>>,
    sent_bytes: Arc<AtomicUsize>,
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
            streamed_chain: Arc::default(),
            sent_bytes: Arc::default(),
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
        let streamed_chain = Arc::clone(&site.streamed_chain);
        let sent_bytes = Arc::clone(&site.sent_bytes);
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
                let reply = replies.lock().get(&path).cloned();
                let streamed = || Some(whole(frames(streamed_chain.lock().clone()?, &head)?));
                let (body, length) = reply.or_else(streamed).unwrap_or_default();
                sent_bytes.fetch_add(body.len(), Ordering::SeqCst);
                asked.lock().push(path);
                *last_request_head.lock() = head;
                let status =
                    serde_json::from_slice::<Problem>(&body).map_or(200, |problem| problem.status);
                let head = format!(
                    "HTTP/1.1 {status} Reply\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n"
                );
                // The command closes a stream of blocks once it has those that it needs.
                let _ = stream.write_all(&[head.as_bytes(), &body].concat()).await;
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

    /// Lets the registry describe its chain, and returns the hash of the genesis.
    fn describe_chain(&self) -> Hash {
        let genesis = self.place.path("genesis.json");
        let (_, spec) = crate::snapshot::genesis_of(&genesis).unwrap();
        let membership = serde_json::json!({
            "genesis_hash": spec.chain.genesis_hash, "authority_key": authority().public(), "quorum": 3, "records": [],
        });
        self.reply("/membership", whole(membership.to_string().into_bytes()));
        self.reply("/genesis/summary", whole(fs::read(genesis).unwrap()));
        spec.chain.genesis_hash
    }

    /// Starts an archive with all that a restore needs.
    async fn archive(&self) -> (ArchiveSession, Base) {
        self.describe_chain();
        let url = BackupUrl::Directory(self.directory());
        let store = ArchiveStore::create(&url, &BucketCredentials::default()).unwrap();
        let password = Some(Password::new(PASSWORD.to_owned()));
        let opening =
            ArchiveSession::open(self.registry.clone(), store, None, password, take_args(0));
        let session = Box::pin(opening).await.unwrap();
        session.save_registry(Timeline::ORIGINAL).await.unwrap();
        let base = session.take_base().await.unwrap().base;
        (session, base)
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
        assert!(!repair::repair_pending(&site.job(None), &session, &line, &base).await);
        assert_eq!(pending(&session), [ArchiveDamage::Unreadable(part.into())]);

        fs::remove_file(&path).unwrap();
        fs::write(&path, "rotten").unwrap();
        assert!(!repair::repair_pending(&site.job(None), &session, &line, &base).await);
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
    assert!(repair::repair_pending(&site.job(None), &session, &line, &first).await);

    let second = session.take_base().await.unwrap().base;
    fs::write(path(&second), "rotten").unwrap();
    repair::repair_pending(&site.job(None), &session, &line, &second).await;
    assert_eq!(lost_from(&session), Some(Height(0)));
    assert!(path(&first).exists());
    assert!(repair::repair_pending(&site.job(None), &session, &line, &second).await);

    // It counts as newer than the findings, although the clock was set back.
    let third = Base {
        started_at_unix_secs: 1,
        ..session.take_base().await.unwrap().base
    };
    assert!(!repair::repair_pending(&site.job(None), &session, &line, &third).await);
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
    assert!(!repair::repair_pending(&site.job(None), &session, &line, &first).await);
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
