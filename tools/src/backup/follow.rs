//! `axolotl backup --follow`: the archiver (decision 57).
//!
//! Blocks, bases with repairs, packs, the scrub, reports and missing history each have a thread, so that none waits for another. The archiver keeps nothing on disk: after a
//! restart, the archive shows where to continue.

use std::{
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use anyhow::{Context, bail, ensure};
use axolotl_archive::{
    ArchiveError, Base, Catalog, SegmentWriter, TimelineId, WriteError, compare,
};
use axolotl_chain::{BlockFeedFrame, ChainEndSummary, HistoryVerifier, TimelineAncestry};
use axolotl_client::{output, registry::RegistryClient};
use axolotl_common::{
    BlockRanges, Hash, Height, NodeId, error_chain,
    registry_api::{ArchivedBlock, ArchiverReport, ArchiverReportResponse, BackupArchiveIdentity},
};
use serde_json::json;
use tokio::{
    runtime::Handle,
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::{
    Job, RETRY_INTERVAL,
    history::Restorer,
    packing, repair, scrub,
    session::{Disowned, Session},
    single::detached,
    source,
    stored::lost_packs_advice,
};

/// Interval of segments and reports. With the timeout of a stream, it bounds what the loss of a site costs.
pub(crate) const SEGMENT_INTERVAL: Duration = Duration::from_secs(2);
/// For this long after its start, only faults of the archive are reported: the nodes may be starting too.
const STARTUP: Duration = Duration::from_secs(8);
/// Interval at which the archive is checked for its key, genesis and newest base, and for blocks of other writers.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The segments are listed again, which finds gaps, after this long for each of them, and at least hourly.
const LIST_PAUSE_PER_SEGMENT: Duration = Duration::from_millis(100);
const MAX_LIST_PAUSE: Duration = Duration::from_secs(3_600);
/// While packs are lost, they are listed again at this interval: an operator may have brought them
/// back.
const LOST_PACKS_INTERVAL: Duration = Duration::from_secs(30);
const DEFAULT_BASE_INTERVAL: Duration = Duration::from_secs(86_400);
const LATER_TIMELINE: &str = "the archive has a later timeline than this chain, which was therefore restored elsewhere; stop one of the two sites";
/// Advice where the key is gone and other objects are not. No new archive starts there.
const LACKS_KEY: &str =
    "; bring it back, or move the archive's other objects away and run `axolotl backup start-over`";
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(3);

/// An archive from which the chain can be restored, given the registry's backup.
#[derive(Clone)]
struct Footing {
    session: Arc<Session>,
    line: TimelineAncestry,
    /// The newest base.
    base: Base,
}

/// What the threads share.
#[derive(Clone, Default)]
struct ArchiverState {
    footing: Option<Footing>,
    /// The last archive that was not ahead of the site.
    source: Option<Arc<Session>>,
    /// The chain's timelines, once a node has shown them.
    line: Option<TimelineAncestry>,
    /// The chain's own timeline, while the archive has it marked as disowned.
    disowned: Option<TimelineId>,
    /// The last block that was stored.
    stored: Height,
    /// The same, until it is reported.
    archived: Option<ArchivedBlock>,
    /// Why no blocks are archived.
    failure: Option<String>,
    /// Whether that failure leaves nothing to restore.
    is_lost: bool,
    /// Whether the registry's backup should be stored by now, so that the scrub may expect it.
    has_tried_registry: bool,
    /// When retention last ran because of a refused write.
    made_room: Option<Instant>,
    /// Passes of the scrub that have ended. After each, the packs are listed again.
    scrubs: u64,
    /// The lowest block that a restore brings back, once that is known.
    oldest_block: Option<Height>,
    /// The blocks whose packs are gone.
    lost_packs: BlockRanges,
    /// Why no packs are written.
    pack_failure: Option<String>,
}

struct Archiver {
    job: Arc<Job>,
    state: watch::Sender<ArchiverState>,
}

/// Archives for ever.
///
/// # Errors
/// When the first attempt meets a mistake that only a person can correct, unless the registry supervises this process.
pub(super) async fn run(job: Arc<Job>) -> anyhow::Result<()> {
    let archiver = Arc::new(Archiver {
        job,
        state: watch::Sender::default(),
    });
    let [blocks, bases, packs, scrubs, reports, history] = [(); 6].map(|()| Arc::clone(&archiver));
    tokio::select! {
        ended = detached(move || Handle::current().block_on(blocks.keep_blocks())) => ended,
        ended = detached(move || Handle::current().block_on(bases.keep_bases())) => ended,
        ended = detached(move || Handle::current().block_on(packs.keep_packing())) => ended,
        ended = detached(move || Handle::current().block_on(scrubs.keep_scrubbing())) => ended,
        ended = detached(move || Handle::current().block_on(reports.keep_reporting())) => ended,
        ended = detached(move || Handle::current().block_on(history.keep_restoring())) => ended,
    }
}

/// What the thread of the packs knows of the archive.
struct Listing {
    /// The newest base, and the number of the scrub's passes, at the time of the listing.
    made_after: (String, u64),
    made_at: Instant,
    catalog: Catalog,
}

/// What the thread of the blocks keeps from one stream to the next.
#[derive(Default)]
struct Tail {
    session: Option<Arc<Session>>,
    writer: Option<SegmentWriter>,
    /// When this session last needed a base in order to continue.
    last_base: Option<Instant>,
    /// Attempts since the last progress, which picks the next node.
    failures: usize,
    /// The node of the last stream, if that failed.
    avoided: Option<NodeId>,
    /// The last session, even if it has ended.
    opened: Option<Arc<Session>>,
}

impl Tail {
    /// Begins a session. Opening the same archive again must not clear its damage.
    fn open(&mut self, mut session: Session) -> Arc<Session> {
        if let Some(last) = self.opened.take()
            && last.archive.fingerprint() == session.archive.fingerprint()
        {
            session.findings = Arc::clone(&last.findings);
        }
        let session = Arc::new(session);
        (self.session, self.opened) = (Some(Arc::clone(&session)), Some(Arc::clone(&session)));

        session
    }
}

impl Archiver {
    async fn keep_blocks(&self) -> anyhow::Result<()> {
        let (mut tail, started) = (Tail::default(), Instant::now());
        if !self.job.args.supervised {
            match self.job.session().await {
                Err(error) if error.downcast_ref().is_some_and(ArchiveError::is_transient) => {}
                opened => {
                    tail.open(opened.with_context(|| self.job.url.to_string())?);
                }
            }
        }
        loop {
            let Err(error) = Box::pin(self.stream(&mut tail)).await else {
                sleep(MIN_BACKOFF).await;
                continue;
            };
            let of_archive = match error.downcast_ref() {
                Some(WriteError::Archive(error)) => Some(error),
                _ => error.downcast_ref(),
            };
            let is_lost = of_archive.is_some_and(ArchiveError::is_total_loss);
            if is_lost
                && tail
                    .session
                    .as_ref()
                    .is_some_and(|session| session.archive.repair_key().is_ok_and(|done| done))
            {
                output::note("warning: key.age was damaged; it has been replaced");
                sleep(MAX_BACKOFF).await;
                continue;
            }
            if matches!(
                of_archive,
                Some(ArchiveError::Forked(_) | ArchiveError::Ahead)
            ) {
                // Without a footing no thread writes, so the archive gets no base or registry backup of an old copy either.
                tail.writer = None;
                self.state.send_modify(|state| state.footing = None);
            }
            if of_archive.is_some_and(|error| !error.is_transient()) {
                // The credentials may have been renewed, or the archive replaced.
                (tail.session, tail.writer, tail.last_base) = (None, None, None);
                self.state.send_modify(|state| state.footing = None);
            }
            let mut failure = format!("{}: {}", self.job.url, error_chain(error.as_ref()));
            if is_lost && matches!(of_archive, Some(ArchiveError::Missing { .. })) {
                failure += LACKS_KEY;
            }
            if of_archive.is_some_and(|error| !matches!(error, ArchiveError::Ahead))
                || started.elapsed() > STARTUP
            {
                self.state
                    .send_modify(|state| (state.failure, state.is_lost) = (Some(failure), is_lost));
            }
            tail.failures += 1;
            sleep(MAX_BACKOFF.min(MIN_BACKOFF * (1 << tail.failures.min(8)))).await;
        }
    }

    /// Archives one node's stream until it ends.
    async fn stream(&self, tail: &mut Tail) -> anyhow::Result<()> {
        let session = match &tail.session {
            Some(session) => Arc::clone(session),
            None => tail.open(self.job.session().await?),
        };
        session.watch().rewind();
        let is_old = session.report_end(self.known(&session)).await;
        if is_old.inspect_err(|_| (tail.session, tail.writer) = (None, None))? {
            self.state.send_modify(|state| state.footing = None);
            bail!(
                "the archive has a later epoch or a later timeline than this site, so nothing is archived"
            );
        }
        // Before any node is asked: its stream may fail for want of a block that only the archive
        // has.
        self.state
            .send_modify(|state| state.source = Some(Arc::clone(&session)));

        // The registry may be back with another address or token.
        let mut nodes = source::nodes(&session.registry, &session.options)
            .await
            .inspect_err(|error| {
                if !error.is::<source::NoSource>() {
                    (tail.session, tail.writer) = (None, None);
                }
            })?;
        let turn = tail.failures.saturating_sub(1) % nodes.len();
        nodes.rotate_left(turn);
        nodes.sort_by_key(|source| Some(&source.node) == tail.avoided.as_ref());
        let oldest = nodes
            .iter()
            .map(|source| source.oldest_block)
            .min()
            .unwrap_or_default();
        let mut writer = match tail
            .writer
            .take()
            .filter(|_| self.state.borrow().footing.is_some())
        {
            Some(kept) => kept,
            None => {
                tail.avoided = Some(nodes[0].node.clone());
                self.resume(&session, &nodes[0].node, oldest, &mut tail.last_base)
                    .await?
            }
        };
        let from = writer.begin_stream();
        let node = nodes
            .into_iter()
            .find(|source| source.oldest_block <= from.next());
        let node = node
            .with_context(|| format!("no node has block {} any more", from.next()))?
            .node;
        let copied = self
            .copy(&session, &node, from, &mut writer, &mut tail.failures)
            .await;
        let flushed = writer.flush().map(drop);
        let needs_listing = copied
            .as_ref()
            .is_err_and(|error| matches!(error.downcast_ref(), Some(WriteError::OtherTimeline)));
        tail.writer = (!needs_listing).then_some(writer);
        flushed?;
        tail.avoided = copied.is_err().then(|| node.clone());
        copied.with_context(|| format!("while reading from {node}"))
    }

    /// Finds where a node's chain ends in the archive, and takes a base if nothing there can be continued.
    async fn resume(
        &self,
        session: &Arc<Session>,
        node: &NodeId,
        oldest: Height,
        last_base: &mut Option<Instant>,
    ) -> anyhow::Result<SegmentWriter> {
        let head = head_of(session, node)
            .await
            .with_context(|| format!("while reading from {node}"))?;
        let mut line = head.timelines.clone();
        compare(&session.archive, &head)?;
        let mut catalog = session.archive.recent(&line)?;
        check_number_is_free(&catalog, line.current().into())?;
        ensure!(
            session.watch().timeline() <= Some(line.current().into()),
            LATER_TIMELINE
        );
        self.state
            .send_modify(|state| state.line = Some(line.clone()));
        self.note_disowned(session, &line)?;
        let archived = catalog.resume(&line, oldest);
        ensure!(
            archived
                .as_ref()
                .is_none_or(|route| route.end() <= head.height),
            ArchiveError::Ahead
        );
        if archived.is_none() {
            if last_base.is_some_and(|time| time.elapsed() <= RETRY_INTERVAL) {
                ensure!(
                    !catalog.bases_of(&line).is_empty(),
                    ArchiveError::Missing {
                        name: "the new base snapshot".to_owned()
                    }
                );
                bail!(
                    "the nodes prune blocks faster than they are archived; keep more history on one of them (FULL_COPIES)"
                );
            }
            self.state
                .send_modify(|state| (state.footing, state.failure) = (None, None));
            let base = self
                .take_base(session)
                .await
                .inspect_err(|_| self.make_room(session, &line))?;
            *last_base = Some(Instant::now());
            session.retain(&base.holdings.chain_end.timelines);
            // Unlike a stream, it shows a record that no block carries yet.
            line.clone_from(&base.holdings.chain_end.timelines);
            catalog.bases.push(base);
        }
        let found = catalog
            .resume(&line, oldest)
            .zip(catalog.bases_of(&line).pop());
        let (route, base) = found.context("no node has the blocks after the base snapshot")?;
        let footing = Footing {
            session: Arc::clone(session),
            line: line.clone(),
            base: base.clone(),
        };
        self.state
            .send_modify(|state| (state.footing, state.stored) = (Some(footing), route.end()));
        Ok(SegmentWriter::new(
            session.archive.clone(),
            session.spec.clone(),
            line,
            &route,
        ))
    }

    async fn copy(
        &self,
        session: &Session,
        node: &NodeId,
        from: Height,
        writer: &mut SegmentWriter,
        failures: &mut usize,
    ) -> anyhow::Result<()> {
        let mut transfer = session.blocks(node, from).await?;
        let mut stream = transfer.reader(100);
        let (mut due, mut is_idle) = (Instant::now() + SEGMENT_INTERVAL / 4, true);
        let mut checked = None::<Instant>;
        while let Some(frame) = BlockFeedFrame::read(&mut stream)? {
            is_idle &= frame.blocks.is_empty();
            for block in frame.blocks {
                writer.take(block.into())?;
            }
            if Instant::now() < due {
                continue;
            }
            due = Instant::now() + SEGMENT_INTERVAL;
            if checked.is_none_or(|time| time.elapsed() >= CHECK_INTERVAL) {
                checked = Some(Instant::now());
                let footing = self
                    .state
                    .borrow()
                    .footing
                    .clone()
                    .context("the archive has lost segments, which are copied again")?;
                session.archive.check_foundation(&footing.base)?;
                self.note_disowned(session, &footing.line)?;
                if session.report_end(self.known(session)).await? {
                    return Err(ArchiveError::Ahead.into());
                }
            }
            if let Some(end) = writer.flush()? {
                session.watch().skip_to(end);
                let archived = ArchivedBlock {
                    height: end.height,
                    timestamp: end.timestamp,
                    was_head_of_source_node: frame.is_at_head,
                };
                // Only a stream that lasts shows that a failure is over.
                if end.height > from || is_idle {
                    *failures = 0;
                    self.state.send_modify(|state| {
                        (state.stored, state.archived, state.failure) =
                            (end.height, Some(archived), None);
                    });
                }
            }
            // A node that is cut off from the others takes its last block for the head.
            if is_idle
                && source::nodes(&session.registry, &session.options)
                    .await?
                    .iter()
                    .all(|source| source.node != *node)
            {
                bail!("it is behind, or unhealthy");
            }
            is_idle = true;
        }
        Ok(())
    }

    /// Looks whether the chain's timeline is disowned. Its blocks are archived all the same, since
    /// clients have receipts for them, and the other site may be the one to stop.
    fn note_disowned(
        &self,
        session: &Session,
        line: &TimelineAncestry,
    ) -> Result<(), ArchiveError> {
        let disowned = session.disowned(line)?;
        self.state.send_modify(|state| state.disowned = disowned);
        Ok(())
    }

    /// Applies retention early if the storage refuses writes: the next base, after which it is due, may never fit.
    fn make_room(&self, session: &Session, line: &TimelineAncestry) {
        let is_due = self
            .state
            .borrow()
            .made_room
            .is_none_or(|time| time.elapsed() > RETRY_INTERVAL);
        if is_due && session.archive.has_refused_write() {
            self.state
                .send_modify(|state| state.made_room = Some(Instant::now()));
            session.retain(line);
        }
    }

    async fn keep_scrubbing(&self) -> anyhow::Result<()> {
        let mut states = self.state.subscribe();
        loop {
            let state = states
                .wait_for(|state| state.footing.is_some() && state.has_tried_registry)
                .await?
                .clone();
            let Footing { session, line, .. } = state.footing.expect("it was awaited");
            let pause = scrub::pass(&session, &line, state.stored);
            self.state.send_modify(|state| state.scrubs += 1);
            sleep(SEGMENT_INTERVAL).await;
            // An archive that was opened again may have changed meanwhile.
            let reopened = states.wait_for(|state| {
                state
                    .footing
                    .as_ref()
                    .is_some_and(|now| !Arc::ptr_eq(&now.session, &session))
            });
            drop(timeout(pause, reopened).await);
        }
    }

    async fn keep_packing(&self) -> anyhow::Result<()> {
        let (mut listed, mut failing_since) = (None, None::<Instant>);
        loop {
            let ArchiverState {
                footing,
                stored,
                scrubs,
                ..
            } = self.state.borrow().clone();
            let Some(footing) = footing else {
                listed = None;
                self.state.send_modify(|state| {
                    state.oldest_block = None;
                    state.lost_packs = BlockRanges::default();
                    state.pack_failure = None;
                });
                sleep(MIN_BACKOFF).await;
                continue;
            };
            let started = Instant::now();
            let packed = Box::pin(self.pack(&footing, stored, scrubs, &mut listed)).await;
            // Nodes restart, and other threads report a storage that is away.
            failing_since = packed.is_err().then(|| failing_since.unwrap_or(started));
            // Nodes that are too old for packs provide full bases instead.
            let is_lasting = footing.base.holdings.oldest_block == footing.base.height()
                && failing_since.is_some_and(|since| since.elapsed() > RETRY_INTERVAL);
            let failure = packed.as_ref().err().filter(|_| is_lasting).map(|error| {
                format!(
                    "{}: older blocks are not archived: {}",
                    self.job.url,
                    error_chain(error.as_ref())
                )
            });
            self.state.send_modify(|state| state.pack_failure = failure);
            match packed {
                Ok(true) => {}
                Ok(false) => sleep(SEGMENT_INTERVAL).await,
                Err(_) => {
                    sleep((4 * started.elapsed()).clamp(SEGMENT_INTERVAL, RETRY_INTERVAL)).await;
                }
            }
        }
    }

    /// Takes one step of packing, and returns whether there was any to take.
    async fn pack(
        &self,
        footing: &Footing,
        stored: Height,
        scrubs: u64,
        listed: &mut Option<Listing>,
    ) -> anyhow::Result<bool> {
        let Footing {
            session,
            line,
            base,
        } = footing;
        let is_current = |known: &Listing| {
            let awaits_packs = known.made_at.elapsed() > LOST_PACKS_INTERVAL
                && !known.catalog.lost_packs(line).is_empty();
            known.made_after == (base.id.clone(), scrubs) && !awaits_packs
        };
        let known = match listed.take().filter(is_current) {
            Some(known) => known,
            None => Listing {
                made_after: (base.id.clone(), scrubs),
                catalog: session.archive.outline()?,
                made_at: Instant::now(),
            },
        };
        let catalog = &mut listed.insert(known).catalog;
        let show = |catalog: &Catalog| {
            self.state.send_modify(|state| {
                state.oldest_block = catalog.oldest_block(line, base.height());
                state.lost_packs = catalog.lost_packs(line);
            });
        };
        show(catalog);

        let before = catalog.packed(line).range_containing(base.height());
        let stepped = packing::step(session, line, catalog, (base.height(), stored)).await;
        // Also after a failed step: an earlier release may have left packs that no manifest
        // records.
        let recorded = session.record_packs(line, catalog);
        show(catalog);

        // Older bases stay until the packs reach the newest one.
        let after = catalog.packed(line).range_containing(base.height());
        if after.map(|run| *run.start()) != before.map(|run| *run.start()) {
            session.retain(line);
        }
        recorded?;
        stepped
    }

    /// Serves the blocks that no running node holds. That needs no footing: new nodes may lack the blocks that would continue the archive.
    async fn keep_restoring(&self) -> anyhow::Result<()> {
        let (mut restorer, mut shown) = (Restorer::default(), None);
        loop {
            sleep(2 * SEGMENT_INTERVAL).await;
            let ArchiverState { source, line, .. } = self.state.borrow().clone();
            let Some(session) = source else {
                continue;
            };
            // Nodes verify what they get, so it costs only time if they are on another timeline.
            let Some(line) = line.or_else(|| session.watch().line().cloned()) else {
                continue;
            };

            let failure =
                Box::pin(restorer.run(&session, &line, self.job.args.chain.data_dir.as_deref()))
                    .await
                    .err();
            // Other threads report a registry that is away, and earlier releases lack the route.
            let failure = failure
                .filter(|error| error.is::<ArchiveError>())
                .map(|error| error_chain(error.as_ref()));
            if let Some(failure) = failure.as_ref().filter(|_| failure != shown) {
                output::note(&format!(
                    "warning: cannot list the archive for missing blocks: {failure}"
                ));
            }
            shown = failure;
        }
    }

    /// Takes a base, and reports it. After a failure it pauses for longer than it took, so that retries cannot load a node.
    async fn take_base(&self, session: &Session) -> anyhow::Result<Base> {
        let started = Instant::now();
        let taken = Box::pin(session.take_base()).await;
        source::report(
            &session.registry,
            &session.options,
            started,
            taken.as_ref().map(|new| &new.summary),
        )
        .await;
        match &taken {
            Ok(new) => self.announce(
                "base",
                new.summary.height,
                "Stored a base snapshot of block",
            ),
            Err(_) => sleep(RETRY_INTERVAL.min(4 * started.elapsed())).await,
        }
        Ok(taken?.base)
    }

    async fn keep_bases(&self) -> anyhow::Result<()> {
        let interval = self.job.args.every.unwrap_or(DEFAULT_BASE_INTERVAL);
        let (mut backoff, mut next_listing) = (SEGMENT_INTERVAL, Instant::now());
        let (mut segments, mut next_repair) = (0, Instant::now());
        loop {
            sleep(backoff.min(interval)).await;
            let ArchiverState {
                footing:
                    Some(Footing {
                        session,
                        line,
                        base,
                    }),
                failure,
                ..
            } = self.state.borrow().clone()
            else {
                continue;
            };
            self.make_room(&session, &line);
            let mut needs_base = false;
            if Instant::now() >= next_repair {
                let started = Instant::now();
                needs_base = Box::pin(repair::all(&session, &line, &base)).await;
                // Repairs that keep failing must not load the nodes.
                next_repair = Instant::now() + RETRY_INTERVAL.min(20 * started.elapsed());
            }
            if failure.is_some() {
                continue;
            }
            if Instant::now() >= next_listing {
                let stored = self.state.borrow().stored;
                if stored > base.height()
                    && let Ok(catalog) = session.archive.recent(&line)
                {
                    segments = catalog.segments.len();
                    let route = catalog.route(&line, stored);
                    if route.is_none_or(|route| route.end() != stored) {
                        self.state.send_modify(|state| state.footing = None);
                    }
                }
                next_listing = Instant::now() + list_pause(segments);
            }
            // A timeline with its own base no longer depends on its parent.
            let age = UNIX_EPOCH.elapsed()?.as_secs().abs_diff(base.taken);
            if !needs_base
                && age < interval.as_secs()
                && base.holdings.chain_end.timelines.0.len() >= line.0.len()
            {
                continue;
            }
            backoff = match self.take_base(&session).await {
                Ok(base) => {
                    self.state.send_modify(|state| {
                        state
                            .footing
                            .iter_mut()
                            .for_each(|footing| footing.base = base.clone());
                    });
                    session.retain(&base.holdings.chain_end.timelines);
                    SEGMENT_INTERVAL
                }
                Err(error) => {
                    output::note(&format!(
                        "warning: no new base snapshot: {}",
                        error_chain(error.as_ref())
                    ));
                    RETRY_INTERVAL.min(2 * backoff)
                }
            };
        }
    }

    async fn keep_reporting(&self) -> anyhow::Result<()> {
        let (mut registry, mut saved, mut own_failure) = (None, None, None);
        let (mut shown, mut is_announced) = (None::<String>, false);
        loop {
            let mut state = ArchiverState::default();
            self.state.send_modify(|shared| {
                state = ArchiverState {
                    archived: shared.archived.take(),
                    ..shared.clone()
                }
            });
            let footing = state.footing;
            let mut progress = ArchiverReport {
                newest_restorable_block: state.archived.filter(|_| footing.is_some()),
                first_unrestorable_block: (state.is_lost && state.failure.is_some())
                    .then_some(Height(0)),
                failure: state.failure.or(own_failure.take()).or(state.pack_failure),
                ..Default::default()
            };
            if let Some(Footing { session, base, .. }) = &footing {
                let url = self.job.url.to_string();
                progress.oldest_block = state.oldest_block.or(Some(base.holdings.oldest_block));
                progress.archive_identity = Some(self.known(session));
                session.findings.amend(&mut progress, &url);

                if !state.lost_packs.is_empty() {
                    let failure = format!("{url}: {}", lost_packs_advice(&state.lost_packs));
                    progress.failure.get_or_insert(failure);
                    progress.last_verified_block = None;
                }
                if let Some(timeline) = state.disowned {
                    progress.disowned_timeline = Some(timeline.epoch);
                    // A registry of 0.6 knows only this field.
                    progress.failure = Some(format!("{url}: {}", Disowned(timeline)));
                }
            }
            if let Some(failure) = progress
                .failure
                .as_ref()
                .filter(|_| progress.failure != shown)
            {
                output::note(&format!("warning: {failure}"));
                is_announced = false;
            }
            shown.clone_from(&progress.failure);
            let (archived, has_footing) = (progress.newest_restorable_block, footing.is_some());
            let save = async |revision: Hash| match footing {
                Some(footing) => Box::pin(keep_registry(footing, revision, &mut saved)).await,
                None => Ok(()),
            };
            let reported = async {
                let client = registry.take().map_or_else(|| self.job.registry(), Ok)?;
                Box::pin(report(&client, progress, save)).await?;
                registry = Some(client);
                anyhow::Ok(())
            };
            own_failure = reported
                .await
                .err()
                .map(|error| format!("{}: {}", self.job.url, error_chain(error.as_ref())));
            self.state
                .send_modify(|state| state.has_tried_registry = has_footing);
            let is_news = !is_announced && shown.is_none() && own_failure.is_none();
            if let Some(block) = archived.filter(|block| block.was_head_of_source_node && is_news) {
                self.announce(
                    "following",
                    block.height,
                    "Following the chain; the archive reaches block",
                );
                is_announced = true;
            }
            sleep(if saved.is_some() || own_failure.is_some() {
                SEGMENT_INTERVAL
            } else {
                SEGMENT_INTERVAL / 4
            })
            .await;
        }
    }

    fn known(&self, session: &Session) -> BackupArchiveIdentity {
        BackupArchiveIdentity {
            location_hash: self.job.place(),
            encryption_key_fingerprint: session.archive.fingerprint(),
            is_archiver_supervised: self.job.args.supervised,
        }
    }

    fn announce(&self, event: &str, height: Height, text: &str) {
        match self.job.args.output.json {
            // The backup goes on when nobody reads the output any more.
            true => drop(output::print(&format!(
                "{}\n",
                json!({ "event": event, "height": height })
            ))),
            false => output::note(&format!("{text} {height}")),
        }
    }
}

/// Returns the pause after a listing. It goes by size and not by duration, so that one stall does not hide gaps for an hour.
pub(super) fn list_pause(segments: usize) -> Duration {
    let pause = LIST_PAUSE_PER_SEGMENT * u32::try_from(segments).unwrap_or(u32::MAX);
    pause.clamp(CHECK_INTERVAL, MAX_LIST_PAUSE)
}

/// Reports progress, but its block only after `save` has stored the registry's current revision: a restore needs the settings and
/// the validators that go with that block.
pub(super) async fn report(
    client: &RegistryClient,
    mut progress: ArchiverReport,
    save: impl AsyncFnOnce(Hash) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    const PATH: &str = "/backup/progress";
    let archived = progress.newest_restorable_block.take();
    let response = client.post(PATH, &progress).await?;
    let receipt: ArchiverReportResponse = client.whole(response).await?.json()?;
    save(receipt.registry_backup_revision).await?;
    if archived.is_some() {
        progress.newest_restorable_block = archived;
        client.whole(client.post(PATH, &progress).await?).await?;
    }
    Ok(())
}

/// The backup of the registry that an archive has.
struct Saved {
    footing: Footing,
    revision: Hash,
    checked: Instant,
}

/// Stores the registry's backup if it has changed, or is gone. It is also stored with each base,
/// since Object Lock protects only recent uploads.
async fn keep_registry(
    footing: Footing,
    revision: Hash,
    saved: &mut Option<Saved>,
) -> anyhow::Result<()> {
    let (session, timeline) = (&footing.session, footing.line.current());
    let is_current = |known: &Saved| {
        known.revision == revision
            && known.footing.line == footing.line
            && known.footing.base.id == footing.base.id
            && Arc::ptr_eq(&known.footing.session, session)
    };
    let known = saved.take().filter(is_current);
    if known
        .as_ref()
        .is_some_and(|known| known.checked.elapsed() < CHECK_INTERVAL)
    {
        *saved = known;
        return Ok(());
    }
    if known.is_none() || !session.archive.has_registry(timeline.into())? {
        session.save_registry(timeline).await?;
    }
    *saved = Some(Saved {
        footing,
        revision,
        checked: Instant::now(),
    });
    Ok(())
}

/// Returns the position of a node's head.
async fn head_of(session: &Session, node: &NodeId) -> anyhow::Result<ChainEndSummary> {
    let mut transfer = session.blocks(node, Height(u64::MAX)).await?;
    let (mut stream, mut history) = (
        transfer.reader(100),
        HistoryVerifier::new(session.spec.clone()),
    );
    loop {
        let frame = BlockFeedFrame::read(&mut stream)?.context("its stream ended early")?;
        for block in frame.blocks {
            history.follow(&block.into())?;
        }
        if frame.is_at_head {
            return Ok(history.position());
        }
    }
}

/// Refuses to add a timeline to an archive that has another one with its number. That happens if
/// one backup is restored twice, and the second chain gets its `BACKUP_URL` only afterwards.
fn check_number_is_free(catalog: &Catalog, own: TimelineId) -> anyhow::Result<()> {
    let archived = || catalog.bases.iter().map(Base::timeline);
    let is_new = archived().all(|other| other != own);
    let is_taken = archived().any(|other| other.epoch == own.epoch);
    ensure!(
        !(is_new && is_taken),
        "the archive has another timeline {}, from another restore of the same backup. To give this chain a new number, run `axolotl \
         down`, then `axolotl restore --timeline {own}`; it keeps all its blocks",
        own.epoch
    );
    Ok(())
}
