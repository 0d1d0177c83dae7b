//! Paces the archiver's scrub, and keeps its findings until they are repaired.

use std::{
    cell::{Cell, RefCell},
    thread,
    time::{Duration, SystemTime},
};

use axolotl_archive::{ArchiveDamage, ArchiveScrubFinding, Base};
use axolotl_chain::TimelineAncestry;
use axolotl_client::output;
use axolotl_common::{
    Height,
    registry_api::{ArchiverReport, VerifiedArchiveBlock},
};
use axolotl_service::duty_cycle::DutyCycle;
use axolotl_userfile::time::format_rfc3339_seconds;
use parking_lot::Mutex;

use super::session::ArchiveSession;

/// How fast a scrub reads. Requests count as bytes too, which limits a scrub to 20 objects a
/// second.
const BYTES_PER_SECOND: f64 = (4 << 20) as f64;
/// A pass is followed by a pause of this many times its paced duration: requests and egress cost
/// money.
const PAUSE_FACTOR: u32 = 19;
/// The shortest sleep. Shorter waits are added up until they reach this length.
const MIN_WAIT: Duration = Duration::from_millis(20);
/// The most findings that can wait for a repair. The next pass finds the others again.
const MAX_FINDINGS: usize = 1_000;

/// Limits a reader to [`BYTES_PER_SECOND`], and to its share of a core.
pub(super) struct ScrubThrottle {
    duty_cycle: RefCell<DutyCycle>,
    wait_owed: Cell<Duration>,
    /// How long all reads so far take at the permitted rate.
    total_paced_duration: Cell<Duration>,
}

impl ScrubThrottle {
    pub(super) fn new(cpu_percent: u8) -> Self {
        Self {
            duty_cycle: DutyCycle::new(cpu_percent).into(),
            wait_owed: Cell::default(),
            total_paced_duration: Cell::default(),
        }
    }

    /// Accounts for bytes that were read, and blocks the thread if a wait is due.
    pub(super) fn read(&self, bytes: usize) {
        let cost = Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND);
        self.total_paced_duration.update(|total| total + cost);
        self.wait_owed.update(|owed| owed + cost);
        if self.wait_owed.get() >= MIN_WAIT {
            self.duty_cycle
                .borrow_mut()
                .rest(|pause| thread::park_timeout(pause.max(self.wait_owed.take())));
        }
    }
}

/// A finding that is not repaired yet.
#[derive(Clone)]
pub(super) struct PendingRepair {
    pub(super) finding: ArchiveScrubFinding,
    /// The ID of the newest base at the first attempt. Any other base was taken after the finding,
    /// whatever the clock said.
    pub(super) base_at_first_attempt: Option<String>,
    pub(super) last_repair_failure: Option<String>,
}

/// What the scrub knows about one open archive.
#[derive(Default)]
pub(super) struct ScrubFindings(Mutex<ScrubState>);

#[derive(Default)]
struct ScrubState {
    pending_repairs: Vec<PendingRepair>,
    last_verified_block: Option<VerifiedArchiveBlock>,
    /// The last base that a repair has read back. Without this, a repair that keeps failing would
    /// download the base on every attempt.
    last_verified_base_id: Option<String>,
    /// The block at which the next pass continues with the packs.
    next_pack_to_scrub: Option<Height>,
    /// The same for the old history.
    next_old_block_to_scrub: Option<Height>,
}

impl ScrubFindings {
    /// Adds a finding, or updates the finding about the same damage. Returns `false` if there is no
    /// room.
    pub(super) fn add(&self, finding: ArchiveScrubFinding) -> bool {
        let pending = &mut self.0.lock().pending_repairs;
        if let Some(entry) = pending
            .iter_mut()
            .find(|entry| entry.finding.damage == finding.damage)
        {
            entry.finding = finding;
        } else if pending.len() < MAX_FINDINGS {
            pending.push(PendingRepair {
                finding,
                base_at_first_attempt: None,
                last_repair_failure: None,
            });
        } else {
            return false;
        }
        true
    }

    pub(super) fn pending(&self) -> Vec<PendingRepair> {
        self.0.lock().pending_repairs.clone()
    }

    pub(super) fn update(&self, damage: &ArchiveDamage, change: impl FnMut(&mut PendingRepair)) {
        self.0
            .lock()
            .pending_repairs
            .iter_mut()
            .filter(|entry| entry.finding.damage == *damage)
            .for_each(change);
    }

    pub(super) fn remove(&self, damage: &ArchiveDamage) {
        self.0
            .lock()
            .pending_repairs
            .retain(|entry| entry.finding.damage != *damage);
    }

    /// Returns whether a base is known to be intact or to be faulty; `None` if it must be read.
    pub(super) fn is_intact(&self, base: &Base) -> Option<bool> {
        let state = self.0.lock();
        let part = ArchiveDamage::Base(base.clone().into());
        let faults = [ArchiveDamage::Unreadable(part.clone().into()), part];
        if state
            .pending_repairs
            .iter()
            .any(|entry| faults.contains(&entry.finding.damage))
        {
            return Some(false);
        }
        (state.last_verified_base_id.as_ref() == Some(&base.id)).then_some(true)
    }

    pub(super) fn note_intact(&self, base: &Base) {
        self.0.lock().last_verified_base_id = Some(base.id.clone());
    }

    /// Adds the findings to a report. Damage counts as a failure while it prevents a restore of the
    /// newest block, or once its repair has failed.
    pub(super) fn add_to_report(&self, progress: &mut ArchiverReport, url: &str) {
        let state = self.0.lock();
        progress
            .last_verified_block
            .clone_from(&state.last_verified_block);

        // A restore cannot bring back the blocks in or below a damaged pack.
        for entry in &state.pending_repairs {
            if let ArchiveDamage::Pack(pack) = &entry.finding.damage {
                progress.oldest_archived_block = progress
                    .oldest_archived_block
                    .max(Some(pack.0.last_height.next()));
            }
        }

        // Of the findings that count as failures, report the one whose loss starts at the lowest
        // block.
        let worst = state
            .pending_repairs
            .iter()
            .filter(|entry| {
                entry.finding.first_unrestorable_height.is_some()
                    || entry.last_repair_failure.is_some()
            })
            .min_by_key(|entry| {
                entry
                    .finding
                    .first_unrestorable_height
                    .unwrap_or(Height(u64::MAX))
            });
        if let Some(PendingRepair {
            finding,
            last_repair_failure,
            ..
        }) = worst
        {
            let repair = last_repair_failure
                .as_ref()
                .map_or("it is being repaired".to_owned(), |why| {
                    format!("its repair failed: {why}")
                });
            progress.current_error = Some(format!("{url}: {}; {repair}", finding.cause));
            progress.first_unrestorable_block = finding.first_unrestorable_height;
            progress
                .newest_restorable_block
                .take_if(|_| finding.first_unrestorable_height.is_some());
        }
    }
}

/// Reads the archive up to block `end`. Returns the pause that keeps the scrub within its cost.
pub(super) fn pass(session: &ArchiveSession, line: &TimelineAncestry, end: Height) -> Duration {
    let pace = ScrubThrottle::new(session.options.cpu_percent);
    let findings = &session.scrub_findings;
    let read = |bytes| pace.read(bytes);
    let scrub = session.scrub(line, &read);

    // The pass verifies the archive only if every finding could be recorded.
    let started_at = format_rfc3339_seconds(SystemTime::now());
    let is_complete = Cell::new(true);
    let outcome = scrub.pass(
        end,
        &mut |finding| is_complete.set(findings.add(finding) && is_complete.get()),
        || {
            findings.0.lock().last_verified_block =
                is_complete.get().then_some(VerifiedArchiveBlock {
                    height: end,
                    verification_started_at: started_at,
                });
        },
    );

    // After a restart, the clock picks an arbitrary pack to start from. Frequent restarts would
    // otherwise leave the later packs unread.
    let now = SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_micros() as u64;
    let next_pack = findings.0.lock().next_pack_to_scrub;
    let outcome = outcome.and_then(|()| {
        let from = next_pack.unwrap_or(Height(now % end.0.max(1)));
        let next = scrub.packs(from, &mut |finding| _ = findings.add(finding))?;
        findings.0.lock().next_pack_to_scrub = Some(next.unwrap_or_default());

        let origin = session.spec.origin().height();
        if origin > Height(0) {
            let next_old_block = findings.0.lock().next_old_block_to_scrub;
            let from = next_old_block.unwrap_or(Height(now % origin.0));
            let next = scrub.old_history(from, &mut |finding| _ = findings.add(finding))?;
            findings.0.lock().next_old_block_to_scrub = Some(next.unwrap_or_default());
        }
        Ok(())
    });
    if let Err(error) = &outcome {
        output::note(&format!("warning: the scrub was interrupted: {error}"));
    }

    let pause_factor = if outcome.is_ok() && is_complete.get() {
        PAUSE_FACTOR
    } else {
        1
    };
    pace.total_paced_duration.get() * pause_factor
}
