use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use alloy_primitives::B256;
use axolotl_common::crypto::random_bytes;
use axolotl_test_chain::{CHAIN_ID, Call, GWEI, spec};
use proptest::prelude::*;
use tempfile::TempDir;

use super::{
    format::{ParsedJournal, Salt, encode, header, parse},
    *,
};
use crate::{
    InterruptionStatus, TxOrigin, TxPool, TxPoolError,
    tests::{BASE_FEE, rich, tx},
};

/// No test waits longer for its journal.
const DEADLINE: Duration = Duration::from_secs(20);

fn cheap(from: u8, nonce: u64) -> Tx {
    tx(from, nonce, 9 * GWEI, GWEI)
}

/// A journal of three transactions and an interrupted one, and what it holds.
fn small() -> (Vec<u8>, Vec<JournalEntry>) {
    let mut entries: Vec<JournalEntry> = (0..3)
        .map(|nonce| JournalEntry::Transaction(cheap(0, nonce).raw().clone()))
        .collect();
    let of = cheap(0, 1);
    for standing in [InterruptionStatus::Heavy, InterruptionStatus::SetAside] {
        entries.push(JournalEntry::Interrupted(InterruptedTransaction {
            hash: of.hash(),
            sender: of.sender(),
            nonce: of.nonce(),
            status: standing,
        }));
    }
    (written(&entries), entries)
}

fn written(entries: &[JournalEntry]) -> Vec<u8> {
    let salt = Salt(random_bytes());
    let mut bytes = header(salt).to_vec();
    for entry in entries {
        let before = bytes.len();
        encode(salt, entry, &mut bytes);
        assert_eq!(bytes.len() - before, entry.record_bytes());
    }
    bytes
}

fn parsed(bytes: &[u8]) -> ParsedJournal {
    parse(&Bytes::copy_from_slice(bytes))
}

#[test]
fn entries_round_trip() {
    let (bytes, entries) = small();
    let whole = parsed(&bytes);
    let expected = ParsedJournal {
        entries,
        ..ParsedJournal::default()
    };
    assert_eq!(whole, expected);
    assert_eq!(parsed(&[]), ParsedJournal::default());
}

#[test]
fn a_truncated_journal_yields_a_prefix_of_its_entries() {
    let (bytes, entries) = small();
    for cut in 1..bytes.len() {
        let found = parsed(&bytes[..cut]);
        assert!(entries.starts_with(&found.entries), "cut at {cut}");
        assert_eq!(
            found.damaged_record_count, 0,
            "cut at {cut}: a torn tail is no damage"
        );
        assert!(found.entries.len() < entries.len());
    }
}

#[test]
fn a_flipped_bit_loses_at_most_one_record() {
    let (bytes, entries) = small();
    for at in 0..bytes.len() {
        for bit in 0..8 {
            let mut wrong = bytes.clone();
            wrong[at] ^= 1 << bit;
            let found = parsed(&wrong);
            assert!(!found.is_unreadable, "byte {at}: both copies of the salt");
            assert!(found.entries.iter().all(|entry| entries.contains(entry)));
            let lost = entries.len() - found.entries.len();
            assert!(lost <= 1, "byte {at}: {lost} records lost");
            let said = found.damaged_record_count + usize::from(found.torn_tail_bytes > 0);
            assert_eq!(said, lost, "byte {at}");
        }
    }
}

#[test]
fn a_deleted_or_inserted_byte_yields_no_false_record() {
    let (bytes, entries) = small();
    for at in 0..bytes.len() {
        let mut without = bytes.clone();
        without.remove(at);
        let mut with = bytes.clone();
        with.insert(at, 0xaa);
        for wrong in [without, with] {
            let found = parsed(&wrong);
            assert!(found.entries.iter().all(|entry| entries.contains(entry)));
            assert!(
                found.is_unreadable || found.entries.len() + 1 >= entries.len(),
                "byte {at}"
            );
        }
    }
}

/// Bytes behind damage that an attacker shaped like a record do not read as one.
#[test]
fn a_forged_record_inside_a_transaction_is_ignored() {
    let victim = cheap(1, 0);
    let made_up = JournalEntry::Interrupted(InterruptedTransaction {
        hash: victim.hash(),
        sender: victim.sender(),
        nonce: 0,
        status: InterruptionStatus::SetAside,
    });
    let mut input = Vec::new();
    encode(Salt([0; 8]), &made_up, &mut input);
    let carrier = Call {
        gas: 200_000,
        input,
        ..Call::transfer(0, 0, crate::tests::TO, 1)
    };
    let entries = [
        JournalEntry::Transaction(carrier.sign().raw().clone()),
        JournalEntry::Transaction(victim.raw().clone()),
    ];
    let mut bytes = written(&entries);
    // The length of the first record.
    bytes[40] ^= 0xff;
    let found = parsed(&bytes);
    assert_eq!(found.entries, entries[1..]);
    assert_eq!(found.damaged_record_count, 1);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn random_damage_yields_no_false_record(
        changes in proptest::collection::vec((0..4u8, any::<prop::sample::Index>(), any::<u8>(), 1..40usize), 1..12)
    ) {
        let (mut bytes, entries) = small();
        for (kind, at, byte, count) in changes {
            if bytes.is_empty() {
                break;
            }
            let at = at.index(bytes.len());
            let end = (at + count).min(bytes.len());
            match kind {
                0 => bytes[at] = byte,
                1 => drop(bytes.drain(at..end)),
                2 => bytes[at..end].fill(0),
                _ => {
                    let copy = bytes[at..end].to_vec();
                    bytes.splice(at..at, copy);
                }
            }
        }
        let found = parsed(&bytes);
        prop_assert!(found.entries.iter().all(|entry| entries.contains(entry)));
    }
}

/// A pool with a journal in a directory of its own.
struct Kept {
    directory: TempDir,
    options: JournalOptions,
    limits: TxPoolLimits,
}

impl Kept {
    fn new() -> Self {
        Self {
            directory: tempfile::tempdir().unwrap(),
            options: JournalOptions {
                flush_timeout: DEADLINE,
                retry_interval: Duration::from_millis(10),
                ..JournalOptions::default()
            },
            limits: TxPoolLimits::default(),
        }
    }

    fn path(&self) -> PathBuf {
        self.directory.path().join("data").join("pool.journal")
    }

    fn make_directory(&self) {
        std::fs::create_dir_all(self.path().parent().unwrap()).unwrap();
    }

    /// Waits for the first rewrite: a transaction that is added during it may be written twice.
    fn open(&self) -> (TxPool, RecoveredJournal) {
        self.make_directory();
        let (pool, recovered) = self.open_as_it_is();
        pool.flush().unwrap();
        (pool, recovered)
    }

    fn open_as_it_is(&self) -> (TxPool, RecoveredJournal) {
        TxPool::open(spec(1_000).0, self.limits, &self.path(), self.options)
    }

    fn file(&self) -> ParsedJournal {
        parsed(&std::fs::read(self.path()).unwrap())
    }
}

fn add(pool: &TxPool, tx: &Tx, origin: TxOrigin) -> Result<(), TxPoolError> {
    pool.add(Arc::clone(tx), origin, rich(0)).map(drop)
}

fn hashes(txs: &[Tx]) -> Vec<B256> {
    txs.iter().map(|tx| tx.hash()).collect()
}

#[test]
fn flushed_entries_survive_a_restart() {
    let kept = Kept::new();
    let (pool, recovered) = kept.open();
    assert!(recovered.transactions.is_empty() && recovered.damaged_record_count == 0);
    // Nonce 1 before 0; one by gossip; one that is refused; one twice.
    let taken = [cheap(0, 1), cheap(1, 0), cheap(0, 0), cheap(2, 0)];
    add(&pool, &taken[0], TxOrigin::Local).unwrap();
    add(&pool, &taken[1], TxOrigin::Peer).unwrap();
    add(&pool, &taken[2], TxOrigin::Local).unwrap();
    add(&pool, &taken[2], TxOrigin::Peer).unwrap_err();
    add(&pool, &tx(5, 0, 1, 1), TxOrigin::Local).unwrap_err();
    add(&pool, &taken[3], TxOrigin::Local).unwrap();
    // What leaves the pool before it was written need not be in the file.
    pool.flush().unwrap();
    pool.mark_heavy(&taken[1].hash());
    pool.mark_heavy(&taken[3].hash());
    pool.set_aside(&taken[3].hash());
    pool.flush().unwrap();
    // The process has ended: nothing more is written, and the next start finds this.
    let (again, recovered) = kept.open();
    assert_eq!(hashes(&recovered.transactions), hashes(&taken));
    assert_eq!(
        (recovered.damaged_record_count, recovered.torn_tail_bytes),
        (0, 0)
    );
    for tx in &recovered.transactions {
        let added = add(&again, tx, TxOrigin::Returned);
        match added {
            Err(TxPoolError::SetAside) => {
                assert_eq!(tx.hash(), taken[3].hash());
            }
            other => other.unwrap(),
        }
    }
    assert!(again.is_heavy(&taken[1].hash()));
    assert!(!again.is_heavy(&taken[0].hash()));
    assert_eq!(again.len(), 3);
    again.set_awaiting_admission(Vec::new());
    again.flush().unwrap();
    drop((pool, again));
    let (_, third) = kept.open();
    let ended: BTreeSet<B256> = hashes(&third.transactions).into_iter().collect();
    assert_eq!(ended, hashes(&taken[..3]).into_iter().collect());
    assert_eq!(third.interrupted.len(), 2);
}

#[test]
fn transactions_from_peers_reach_the_journal_without_an_explicit_flush() {
    let kept = Kept::new();
    let (pool, _) = kept.open();
    for from in 0..3 {
        add(&pool, &cheap(from, 0), TxOrigin::Peer).unwrap();
    }
    let end = Instant::now() + DEADLINE;
    while kept.file().entries.len() < 3 {
        assert!(Instant::now() < end, "{:?}", kept.file());
        std::thread::yield_now();
    }
}

#[test]
fn a_torn_tail_and_damage_lose_only_the_affected_records() {
    let kept = Kept::new();
    let (pool, _) = kept.open();
    let taken: Vec<Tx> = (0..5).map(|from| cheap(from, 0)).collect();
    for tx in &taken {
        add(&pool, tx, TxOrigin::Local).unwrap();
    }
    pool.flush().unwrap();
    let mut bytes = std::fs::read(kept.path()).unwrap();
    let record = bytes.len() / 5;
    bytes[record] ^= 1;
    bytes.truncate(bytes.len() - 7);
    std::fs::write(kept.path(), &bytes).unwrap();
    let (again, recovered) = kept.open();
    assert_eq!(recovered.damaged_record_count, 1);
    assert!(recovered.torn_tail_bytes > 0);
    assert_eq!(recovered.transactions.len(), 3);
    assert_eq!(again.counters().damaged_journal_records.get(), 1);
    // The new file is whole, though nothing was admitted yet.
    let file = kept.file();
    assert_eq!(
        (
            file.entries.len(),
            file.damaged_record_count,
            file.torn_tail_bytes
        ),
        (3, 0, 0)
    );
}

#[test]
fn an_unreadable_journal_is_moved_aside() {
    let kept = Kept::new();
    for nonsense in [
        "no journal at all, but long enough to have a header".as_bytes(),
        b"x",
        &[0; 64],
    ] {
        kept.make_directory();
        std::fs::write(kept.path(), nonsense).unwrap();
        let (pool, recovered) = kept.open();
        assert!(recovered.transactions.is_empty() && recovered.damaged_record_count == 1);
        add(&pool, &cheap(0, 0), TxOrigin::Local).unwrap();
        pool.flush().unwrap();
        let aside = std::fs::read(with_added_extension(&kept.path(), "unreadable")).unwrap();
        assert_eq!(aside, nonsense);
        assert_eq!(kept.file().entries.len(), 1);
    }
    // Transactions of another chain are none.
    let salt = Salt([7; 8]);
    let mut bytes = header(salt).to_vec();
    encode(
        salt,
        &JournalEntry::Transaction(cheap(0, 0).raw().clone()),
        &mut bytes,
    );
    encode(
        salt,
        &JournalEntry::Transaction(Bytes::from_static(b"\x02no")),
        &mut bytes,
    );
    std::fs::write(kept.path(), &bytes).unwrap();
    let found = recover(&kept.path(), ChainId(CHAIN_ID + 1), &kept.limits, 1 << 20);
    assert_eq!(
        (found.transactions.len(), found.damaged_record_count),
        (0, 2)
    );
}

#[test]
fn the_file_stays_within_its_bound() {
    let mut kept = Kept::new();
    kept.options.rewrite_slack_bytes = 4_096;
    // The pool never fills.
    kept.limits.max_transactions = 200;
    let (pool, _) = kept.open();
    let waiting = [cheap(9, 0), cheap(9, 1)];
    pool.set_awaiting_admission(waiting.to_vec());
    let mut largest = 0;
    for i in 0..400u64 {
        let (from, nonce) = ((i % 8) as u8, i / 8);
        let stays = from == 7;
        if stays && nonce >= 10 {
            continue;
        }
        let state = rich(if stays { 0 } else { nonce });
        let tx = cheap(from, nonce);
        pool.add(Arc::clone(&tx), TxOrigin::Local, state).unwrap();
        pool.flush().unwrap();
        largest = largest.max(std::fs::metadata(kept.path()).unwrap().len());
        if !stays {
            pool.on_block(&[tx], &|_| rich(nonce + 1), BASE_FEE);
        }
    }
    assert_eq!(pool.len(), 10);
    // 360 records of more than 120 bytes are far above that.
    let most = pool.stats().memory_bytes
        + 2 * estimated_memory(&waiting[0])
        + kept.options.rewrite_slack_bytes;
    assert!(
        most < 20_000 && largest < (most + 2 * estimated_memory(&waiting[0])) as u64,
        "{largest} {most}"
    );
    let file = kept.file();
    for tx in waiting
        .iter()
        .cloned()
        .chain(pool_of(&pool).lock().by_arrival())
    {
        assert!(
            file.entries
                .contains(&JournalEntry::Transaction(tx.raw().clone()))
        );
    }
    assert_eq!(pool.counters().journal_write_failures.get(), 0);
    // As docs/architecture.md says of the default limits.
    let bound = file_bytes_max(&TxPoolLimits::default(), &JournalOptions::default());
    assert!(bound < 54 << 20, "{bound}");
}

fn pool_of(txpool: &TxPool) -> Arc<Mutex<Pool>> {
    Arc::clone(&txpool.pool)
}

#[test]
fn recovery_keeps_the_newest_transactions_that_fit_the_pool() {
    let mut kept = Kept::new();
    let (pool, _) = kept.open();
    let taken: Vec<Tx> = (0..10).map(|from| cheap(from, 0)).collect();
    for tx in &taken {
        add(&pool, tx, TxOrigin::Local).unwrap();
    }
    pool.flush().unwrap();
    drop(pool);
    kept.limits.max_bytes = 3 * estimated_memory(&taken[0]) + 5;
    let (_, recovered) = kept.open();
    assert_eq!(hashes(&recovered.transactions), hashes(&taken[7..]));
    assert_eq!(recovered.dropped_for_capacity, 7);
}

#[test]
fn a_journal_that_cannot_be_written_refuses_clients_until_it_can() {
    let kept = Kept::new();
    let (pool, recovered) = kept.open_as_it_is();
    assert_eq!(
        recovered.damaged_record_count, 0,
        "no directory is no damage"
    );
    pool.flush().unwrap_err();
    add(&pool, &cheap(1, 0), TxOrigin::Peer).unwrap();
    let failure = pool.flush().unwrap_err();
    assert!(
        failure.to_string().starts_with("cannot create it: "),
        "{failure}"
    );
    let refused = add(&pool, &cheap(0, 0), TxOrigin::Local).unwrap_err();
    assert!(
        refused
            .to_string()
            .starts_with("transaction not accepted: this node's journal"),
        "{refused}"
    );
    assert!(
        !pool.contains(&cheap(0, 0).hash()),
        "nothing is half accepted"
    );
    assert!(pool.counters().journal_write_failures.get() > 0);

    kept.make_directory();
    let end = Instant::now() + DEADLINE;
    while let Err(error) = add(&pool, &cheap(0, 0), TxOrigin::Local) {
        assert!(Instant::now() < end, "{error}");
        std::thread::yield_now();
    }
    pool.flush().unwrap();
    let (_, recovered) = kept.open();
    let found: BTreeSet<B256> = hashes(&recovered.transactions).into_iter().collect();
    assert_eq!(
        found,
        hashes(&[cheap(0, 0), cheap(1, 0)]).into_iter().collect()
    );
}

#[test]
fn a_file_that_a_client_cannot_append_to_is_written_again() {
    let kept = Kept::new();
    let (pool, _) = kept.open();
    {
        let journal = pool.journal.as_ref().unwrap();
        let mut writer = journal.handle.writer.lock();
        let current = writer.open_file.as_mut().unwrap();
        // Opened for reading.
        current.file = std::fs::File::open(kept.path()).unwrap();
    }
    add(&pool, &cheap(0, 0), TxOrigin::Local).unwrap();
    // Whether the next attempt has succeeded by now depends on the machine.
    drop(pool.flush());
    let entry = JournalEntry::Transaction(cheap(0, 0).raw().clone());
    let end = Instant::now() + DEADLINE;
    while !kept.file().entries.contains(&entry) {
        assert!(Instant::now() < end, "{:?}", kept.file());
        std::thread::yield_now();
    }
    assert_eq!(pool.counters().journal_write_failures.get(), 1);
}

#[test]
fn appends_after_a_rewrite_go_to_the_new_file() {
    let kept = Kept::new();
    let (pool, _) = kept.open();
    add(&pool, &cheap(0, 0), TxOrigin::Local).unwrap();
    pool.flush().unwrap();
    // A rewrite replaces the file; later entries are in the new one.
    pool.set_awaiting_admission(Vec::new());
    add(&pool, &cheap(1, 0), TxOrigin::Local).unwrap();
    pool.flush().unwrap();
    add(&pool, &cheap(2, 0), TxOrigin::Local).unwrap();
    pool.flush().unwrap();
    // What was in the pool and not yet pushed when the file was rewritten is in it twice, which does no harm.
    let entries = kept.file().entries;
    for from in 0..3 {
        let entry = JournalEntry::Transaction(cheap(from, 0).raw().clone());
        assert!(entries.contains(&entry), "{from}: {entries:?}");
    }
    assert!(!with_added_extension(&kept.path(), "tmp").exists());
}

#[test]
fn entries_that_overflow_the_write_buffer_still_reach_the_journal_at_the_next_flush() {
    let mut kept = Kept::new();
    kept.options.max_pending_bytes = 1;
    let (pool, _) = kept.open();
    for from in 0..10 {
        add(&pool, &cheap(from, 0), TxOrigin::Peer).unwrap();
    }
    pool.mark_heavy(&cheap(3, 0).hash());
    pool.flush().unwrap();
    let file = kept.file();
    assert_eq!(file.entries.len(), 11);
}

#[test]
fn a_client_does_not_wait_for_a_disk_that_hangs() {
    let mut kept = Kept::new();
    kept.options.max_pending_bytes = 1;
    kept.options.flush_timeout = Duration::from_millis(50);
    kept.make_directory();
    let (pool, _) = kept.open_as_it_is();
    add(&pool, &cheap(0, 0), TxOrigin::Local).unwrap();
    let inner = pool_of(&pool);
    let failure = {
        // The writer needs the pool for a rewrite.
        let held = inner.lock();
        let journal = pool.journal.as_ref().unwrap();
        journal.push_transaction(&cheap(1, 0));
        let failure = journal.flush();
        drop(held);
        failure
    };
    assert_eq!(
        failure,
        Err(JournalFailure::Slow(kept.options.flush_timeout))
    );
}

#[test]
fn many_clients_at_once_lose_nothing() {
    let mut kept = Kept::new();
    kept.options.rewrite_slack_bytes = 2_048;
    kept.options.max_pending_bytes = 1_024;
    let (pool, _) = kept.open();
    let threads: Vec<_> = (0..8u8)
        .map(|from| {
            let pool = pool.clone();
            std::thread::spawn(move || {
                for nonce in 0..25 {
                    add(&pool, &cheap(from, nonce), TxOrigin::Local).unwrap();
                    pool.flush().unwrap();
                }
            })
        })
        .collect();
    threads
        .into_iter()
        .for_each(|thread| thread.join().unwrap());
    let (_, recovered) = kept.open();
    assert_eq!(recovered.transactions.len(), 200);
}

#[test]
fn a_transaction_that_an_earlier_release_dropped_after_a_short_time_limit_is_retried() {
    for (standing, limit_ms, expected) in [
        (1, 199u64, InterruptionStatus::Heavy),
        (2, 0, InterruptionStatus::Heavy),
        (1, 3_000, InterruptionStatus::SetAside),
    ] {
        let body = [&[7; 60][..], &[standing], &limit_ms.to_le_bytes()].concat();
        assert_eq!(
            super::format::read_interrupted(&body).unwrap().status,
            expected
        );
    }
}
