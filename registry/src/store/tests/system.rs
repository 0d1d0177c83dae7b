//! The store in a real etcd of three members.

use std::time::Duration;

use axolotl_service::http_client::TlsTrust;
use axolotl_test_host::etcd::EtcdCluster;
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::{
    etcd::{Etcd, EtcdOperation, EtcdSettings, EtcdTransaction},
    replica::election::LEADER,
    store::shared::EtcdTermWriter,
};

struct Fixture {
    runtime: Runtime,
    etcd: Etcd,
    _cluster: EtcdCluster,
}

impl Fixture {
    fn start() -> Self {
        let cluster = EtcdCluster::start().unwrap();
        let settings = EtcdSettings {
            address: cluster.url("test").parse().unwrap(),
            trusted_cas: TlsTrust::System,
            identity: None,
        };
        Self {
            runtime: Runtime::new().unwrap(),
            etcd: Etcd::new(&settings).unwrap(),
            _cluster: cluster,
        }
    }

    fn apply(&self, success: Vec<EtcdOperation>) -> u64 {
        let transaction = EtcdTransaction {
            success,
            ..EtcdTransaction::default()
        };
        let applied = self.runtime.block_on(self.etcd.transact(&transaction));
        applied.unwrap().revision
    }

    /// Deposes the leader, and returns the writer of a term that outlasts the test.
    fn elect(&self) -> EtcdTermWriter {
        let lease = self.etcd.grant(Duration::from_hours(1));
        let lease = self.runtime.block_on(lease).unwrap();
        self.apply(vec![EtcdOperation::Delete {
            key: LEADER.to_owned(),
        }]);
        let (key, value) = (LEADER.to_owned(), Vec::new());
        EtcdTermWriter {
            term_start_revision: self.apply(vec![EtcdOperation::Put { key, value, lease }]),
            lease,
            term_ended: CancellationToken::new(),
            witness: None,
            tokio_runtime: self.runtime.handle().clone(),
        }
    }

    fn load(&self) -> SharedTables {
        let loaded = self.runtime.block_on(SharedTables::load(&self.etcd));
        loaded.unwrap()
    }

    fn open(&self) -> Store {
        let writer = self.elect();
        Store::shared(self.load().written_by(writer))
            .prepare()
            .unwrap()
    }
}

#[test]
fn the_etcd_backend_passes_the_shared_store_conformance_checks() {
    let fixture = Fixture::start();
    contract::check(|| fixture.open());
}

#[test]
fn only_the_latest_elected_replica_can_write_to_etcd_and_a_large_batch_is_atomic() {
    let fixture = Fixture::start();
    let mut old = fixture.open();
    old.confirm_writer().unwrap();
    // Deposed, although the successor has not written yet.
    fixture.elect();
    let refused = old.write(&StoreWrite::HighestNumber(1));
    assert!(matches!(refused, Err(StoreError::Deposed)), "{refused:?}");
    let paused = fixture.open();
    fixture.elect();
    assert!(matches!(paused.confirm_writer(), Err(StoreError::Deposed)));
    assert_eq!(fixture.open().load().unwrap().highest_node_number, 0);

    // Each round deposes the writer after one more of the batch's transactions.
    let mut outcomes = Vec::new();
    for round in 0..8_u64 {
        let mut batch = StoreWriteBatch::default();
        for id in 1..=300_u64 {
            batch.put(StoreTable::Statements, id.to_be_bytes(), &round);
        }
        let mut store = fixture.open();
        store.touch().unwrap();
        let before: Vec<u64> = values(&store);
        let writer = fixture.elect();
        let tables = fixture.load().superseding().failing_after(round);
        let created_ms = tables.position().store_created_unix_ms;
        let mut store = Store::shared(tables.written_by(writer));
        assert!(store.commit(batch).is_err());
        let after = values(&Store::shared(fixture.load()));
        assert!(
            after == before || after == [round; 300],
            "{round}: {after:?}"
        );
        outcomes.push(after != before);
        let is_superseded = fixture.load().position().store_created_unix_ms > created_ms;
        assert_eq!(is_superseded, after != before, "{round}");
        let mut next = fixture.open();
        next.touch().unwrap();
        assert_eq!(values(&Store::shared(fixture.load())), after);
    }
    // One transaction clears the journal, three fill it, and the fifth commits it.
    let committed = (0..8).map(|transactions| transactions >= 5);
    assert!(committed.eq(outcomes.clone()), "{outcomes:?}");
}

fn values(store: &Store) -> Vec<u64> {
    let values = store.values(StoreTable::Statements, &[]);
    values.map(Result::unwrap).collect()
}
