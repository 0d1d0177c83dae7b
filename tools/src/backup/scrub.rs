//! Paces the archiver's scrub, and keeps its findings until they are repaired.

use std::{
    cell::{Cell, RefCell},
    thread,
    time::{Duration, SystemTime},
};

use axolotl_archive::{Base, Damage, Finding};
use axolotl_chain::TimelineAncestry;
use axolotl_client::output;
use axolotl_common::{
    Height,
    registry_api::{ArchiverReport, VerifiedArchiveBlock},
};
use axolotl_service::duty_cycle::DutyCycle;
use parking_lot::Mutex;

use super::session::Session;

/// Bytes that a scrub reads in a second; with the cost of requests, at most 20 objects.
const RATE: f64 = (4 << 20) as f64;
/// A pass is followed by a pause of this many times its paced duration: requests and egress cost money.
const PAUSE_FACTOR: u32 = 19;
/// Shorter waits are added up.
const MIN_WAIT: Duration = Duration::from_millis(20);
/// Most findings that wait for a repair. The next pass finds the others.
const MAX_FINDINGS: usize = 1_000;

/// Holds a reader to [`RATE`], and to its share of a core.
pub(super) struct Pace {
    cycle: RefCell<DutyCycle>,
    owed: Cell<Duration>,
    total: Cell<Duration>,
}

impl Pace {
    pub(super) fn new(cpu_percent: u8) -> Self {
        Self {
            cycle: DutyCycle::new(cpu_percent).into(),
            owed: Cell::default(),
            total: Cell::default(),
        }
    }

    pub(super) fn read(&self, bytes: usize) {
        let cost = Duration::from_secs_f64(bytes as f64 / RATE);
        self.total.update(|total| total + cost);
        self.owed.update(|owed| owed + cost);
        if self.owed.get() >= MIN_WAIT {
            self.cycle
                .borrow_mut()
                .rest(|pause| thread::park_timeout(pause.max(self.owed.take())));
        }
    }
}

/// A finding that is not repaired yet.
#[derive(Clone)]
pub(super) struct Pending {
    pub(super) finding: Finding,
    /// When it was found, seconds since 1970.
    pub(super) since: u64,
    /// Why the last repair failed.
    pub(super) failure: Option<String>,
}

/// What the scrub knows about one open archive.
#[derive(Default)]
pub(super) struct Findings(Mutex<Known>);

#[derive(Default)]
struct Known {
    pending: Vec<Pending>,
    verified: Option<VerifiedArchiveBlock>,
    /// ID of the last base that a repair has read back. A repair that keeps failing must not download it each time.
    read_back: Option<String>,
    /// The block at which the next pass continues with the packs.
    next_pack: Option<Height>,
}

impl Findings {
    /// Returns whether there was room for it.
    pub(super) fn add(&self, finding: Finding) -> bool {
        let pending = &mut self.0.lock().pending;
        if let Some(known) = pending
            .iter_mut()
            .find(|known| known.finding.damage == finding.damage)
        {
            known.finding = finding;
        } else if pending.len() < MAX_FINDINGS {
            let since = SystemTime::UNIX_EPOCH
                .elapsed()
                .unwrap_or_default()
                .as_secs();
            pending.push(Pending {
                finding,
                since,
                failure: None,
            });
        } else {
            return false;
        }
        true
    }

    pub(super) fn pending(&self) -> Vec<Pending> {
        self.0.lock().pending.clone()
    }

    pub(super) fn update(&self, damage: &Damage, change: impl FnMut(&mut Pending)) {
        self.0
            .lock()
            .pending
            .iter_mut()
            .filter(|known| known.finding.damage == *damage)
            .for_each(change);
    }

    pub(super) fn remove(&self, damage: &Damage) {
        self.0
            .lock()
            .pending
            .retain(|known| known.finding.damage != *damage);
    }

    /// Returns whether a base is known to be intact or to be faulty; `None` if it must be read.
    pub(super) fn is_intact(&self, base: &Base) -> Option<bool> {
        let (known, part) = (self.0.lock(), Damage::Base(base.clone().into()));
        let faults = [Damage::Unreadable(part.clone().into()), part];
        let mut pending = known.pending.iter();
        if pending.any(|one| faults.contains(&one.finding.damage)) {
            return Some(false);
        }
        (known.read_back.as_ref() == Some(&base.id)).then_some(true)
    }

    pub(super) fn note_intact(&self, base: &Base) {
        self.0.lock().read_back = Some(base.id.clone());
    }

    /// Corrects a report. Damage is a failure while it costs the newest block, or once its repair has failed.
    pub(super) fn amend(&self, progress: &mut ArchiverReport, url: &str) {
        let known = self.0.lock();
        progress.last_verified_block.clone_from(&known.verified);
        for one in &known.pending {
            if let Damage::Pack(pack) = &one.finding.damage {
                progress.oldest_block = progress.oldest_block.max(Some(pack.0.last.next()));
            }
        }
        let loud = known
            .pending
            .iter()
            .filter(|one| one.finding.lost_from.is_some() || one.failure.is_some());
        if let Some(Pending {
            finding, failure, ..
        }) = loud.min_by_key(|one| one.finding.lost_from.unwrap_or(Height(u64::MAX)))
        {
            let repair = failure
                .as_ref()
                .map_or("it is being repaired".to_owned(), |why| {
                    format!("its repair failed: {why}")
                });
            progress.failure = Some(format!("{url}: {}; {repair}", finding.cause));
            progress.first_unrestorable_block = finding.lost_from;
            progress
                .newest_restorable_block
                .take_if(|_| finding.lost_from.is_some());
        }
    }
}

/// Reads the archive up to block `end`. Returns the pause that keeps the scrub within its cost.
pub(super) fn pass(session: &Session, line: &TimelineAncestry, end: Height) -> Duration {
    let (pace, findings) = (Pace::new(session.options.cpu_percent), &session.findings);
    let read = |bytes| pace.read(bytes);
    let scrub = session.scrub(line, &read);
    let time = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
    let is_complete = Cell::new(true);
    let outcome = scrub.pass(
        end,
        &mut |finding| is_complete.set(findings.add(finding) && is_complete.get()),
        || {
            findings.0.lock().verified = is_complete.get().then_some(VerifiedArchiveBlock {
                height: end,
                verification_started_at: time,
            });
        },
    );
    // After a restart, the time picks the first pack. Frequent restarts would otherwise leave the later ones unread.
    let now = SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_micros() as u64;
    let next_pack = findings.0.lock().next_pack;
    let outcome = outcome.and_then(|()| {
        let from = next_pack.unwrap_or(Height(now % end.0.max(1)));
        let next = scrub.packs(from, &mut |finding| _ = findings.add(finding))?;
        findings.0.lock().next_pack = Some(next.unwrap_or_default());
        Ok(())
    });
    if let Err(error) = &outcome {
        output::note(&format!("warning: the scrub was interrupted: {error}"));
    }
    pace.total.get()
        * if outcome.is_ok() && is_complete.get() {
            PAUSE_FACTOR
        } else {
            1
        }
}
