//! A registry that runs its nodes for long, while an operator keeps draining them.

use std::collections::{BTreeMap, BTreeSet};

use axolotl_common::{
    Epoch, Height, PublicKey,
    registry_api::{FrontierRequest, Heartbeat, MAX_LISTED_PEERS},
};
use serde_json::json;

use super::{
    cluster::disk,
    departures::store_copies,
    hand_started::{Site, label},
    *,
};
use crate::{
    MAX_NODE_NUMBER_JUMP, MAX_NODES_KNOWN,
    features::history::stopped::{DEPARTED_TTL, MAX_STOPPED_NODES, MIN_SILENCE},
    kernel::discovery,
};

fn key_of(number: u64) -> PublicKey {
    let mut seed = [0xa5; 32];
    seed[..8].copy_from_slice(&number.to_be_bytes());
    KeyPair::from_seed(&seed).public()
}

/// A registry with a runtime that does what it is told, and nodes that follow each record at once.
struct Deployment<'a> {
    life: Life<'a>,
    /// The key and the instance of each running node, by its number.
    running: BTreeMap<u64, (PublicKey, Instance)>,
    erased: BTreeSet<NodeId>,
    /// The oldest block of the nodes that came after the genesis.
    oldest_block_of_successors: u64,
}

impl<'a> Deployment<'a> {
    fn start(disk: &'a mut Disk) -> Self {
        let mut life = Life::start(disk, 1).unwrap();
        let mut machine = Vec::new();
        life.reconcile(&mut machine).unwrap();

        let mut deployment = Self {
            life,
            running: BTreeMap::new(),
            erased: BTreeSet::new(),
            oldest_block_of_successors: 0,
        };
        for listed in machine {
            deployment.register(listed.instance);
        }
        deployment.pass(Duration::from_secs(1));
        deployment
    }

    fn input<T>(
        &mut self,
        input: impl FnOnce(&mut RegistryCore, ClockReadings) -> InputOutcome<T>,
    ) -> T {
        self.life.input(input).unwrap()
    }

    fn state(&self) -> &KernelState {
        self.life.core.state()
    }

    fn signed(&self, key: PublicKey) -> VerifiedCaller {
        VerifiedCaller {
            key,
            request_counter: self.life.at.wall_ms,
        }
    }

    fn try_register(&mut self, number: u64, token: Option<TokenId>) -> Result<(), CallError> {
        let id = u128::from(number).to_be_bytes();
        let request = json!({
            "volume_id": VolumeId(id), "incarnation": 1, "process": ProcessId(id),
            "addresses": ["/dns4/node/tcp/1"], "http_url": "http://node:1", "rpc_url": "http://node:2",
            "versions": SupportedVersions::of_this_program(1),
        });
        let request = serde_json::from_value(request).unwrap();
        let signed = self.signed(key_of(number));
        self.input(|core, at| core.nodes().register(at, signed, token.as_ref(), &request))
            .map(drop)
    }

    fn register(&mut self, instance: Instance) {
        let number = instance.node.number().unwrap();
        let token = TokenId::Instance(instance.node.clone());
        self.try_register(number, Some(token)).unwrap();
        self.running.insert(number, (key_of(number), instance));
    }

    /// After this time, each running node sends a heartbeat, and the registry carries out a plan.
    fn pass(&mut self, time: Duration) {
        self.life.at.monotonic_now += time;
        self.life.at.wall_ms += time.as_millis() as u64;

        let chain = self.state().membership.chain().unwrap();
        let pending = chain.pending_epoch_record.as_ref();
        let epoch = pending.map_or(chain.validators_in_force.epoch(), |signed| {
            signed.record.number
        });
        let height = self.life.at.wall_ms / 1_000;
        for (number, (key, _)) in self.running.clone() {
            let signed = self.signed(key);
            let mut beat: Heartbeat = serde_json::from_value(json!({
                "node_id": NodeId::numbered(number), "incarnation": 1, "seq": signed.request_counter,
                "height": height, "epoch": epoch, "tx_pool_size": 0, "peers": 3, "voting": true,
            }))
            .unwrap();
            beat.txpools_copied_up_to_epoch = crate::cluster::tests::EVERY_POOL_COPIED;
            if number > NODES.into() {
                beat.oldest_held_block = Height(self.oldest_block_of_successors);
            }
            self.input(|core, at| core.nodes().heartbeat(at, signed, beat))
                .unwrap();
        }

        for action in self.input(|core, at| core.reconciler().plan(at)).actions {
            if let Some(command) = self.input(|core, at| core.reconciler().start_action(at, action))
            {
                self.perform(command);
            }
        }
    }

    fn perform(&mut self, command: RuntimeCommand) {
        match command {
            RuntimeCommand::Spawn(spec) => {
                let instance = Instance {
                    runtime_handle: spec.node.to_string(),
                    node: spec.node,
                    spawn_attempt: spec.spawn_attempt,
                    runtime_info: RuntimeInfo::Process { pid: 1 },
                    public_rpc_url: None,
                    machine: None,
                };
                self.input(|core, at| core.runtime().spawned(at, instance.clone()));
                self.register(instance);
            }
            RuntimeCommand::Stop(instance) => {
                self.running.remove(&instance.node.number().unwrap());
                let ended = RuntimeChange::Ended {
                    node: instance.node,
                    runtime_handle: instance.runtime_handle,
                    exit: InstanceExit::Clean,
                };
                self.input(|core, at| core.runtime().instance_changed(at, ended));
            }
            RuntimeCommand::Remove { node, .. } => {
                self.running.remove(&node.number().unwrap());
                self.input(|core, at| core.runtime().removed(at, &node, true));
            }
            RuntimeCommand::DestroyKey(node) => {
                self.input(|core, at| core.runtime().key_destroyed(at, &node));
            }
            RuntimeCommand::Erase(node) => {
                self.input(|core, at| core.runtime().erased(at, &node));
                self.erased.insert(node);
            }
        }
    }

    /// Drains a validator, and waits until it has stopped.
    fn drain(&mut self, number: u64) {
        let node = NodeId::numbered(number);
        self.input(|core, at| core.admin().leave(at, &node, DepartureKind::Drain))
            .unwrap();

        for _ in 0..20 {
            self.pass(Duration::from_secs(1));
            if !self.running.contains_key(&number) {
                return;
            }
        }
        let plan = self.input(|core, at| core.reconciler().plan(at));
        panic!("{node} still runs: {plan:?}");
    }

    /// Lets a long time pass, and then enough plans for everything that has become due.
    fn age(&mut self, time: Duration) {
        self.pass(time);
        for _ in 0..30 {
            self.pass(Duration::from_secs(1));
        }
    }

    fn is_on_record(&self, number: u64) -> bool {
        let stored = &self.life.disk.stored;
        stored.nodes.contains_key(&NodeId::numbered(number))
    }
}

/// Drains the oldest validator so often, and checks that only the newest stopped nodes are left.
fn drain_repeatedly(drains: u64) {
    let mut disk = disk();
    let mut deployment = Deployment::start(&mut disk);

    for number in 1..=drains {
        deployment.drain(number);

        // Let the data of expired nodes be erased, as it would be between real drains.
        if number % 64 == 0 {
            deployment.age(2 * MIN_SILENCE);
        }
    }
    deployment.age(2 * MIN_SILENCE);
    deployment.age(2 * MIN_SILENCE);

    let stored = &deployment.life.disk.stored;
    let expected = usize::from(NODES) + MAX_STOPPED_NODES;
    assert_eq!(stored.nodes.len(), expected);
    assert_eq!(stored.managed_nodes.len(), expected);
    assert_eq!(stored.removed_nodes_kept_data.len(), 0);
    assert!(deployment.is_on_record(drains));
    let floor = stored.block_retention_floor.as_ref().unwrap();
    assert_eq!(floor.history_depth_by_node.len(), expected);

    // The first validator has no record any more, and still gets its proofs.
    let signed = deployment.signed(key_of(1));
    let request = FrontierRequest {
        epoch: Epoch(0),
        starting_process_id: None,
    };
    let now = deployment.life.at.monotonic_now;
    let core = &mut deployment.life.core;
    assert!(core.nodes().frontier(now, signed, request).is_ok());
}

#[test]
fn hundreds_of_drains_leave_only_the_newest_stopped_nodes() {
    drain_repeatedly(200);
}

mod system {
    use super::*;

    #[test]
    fn more_drains_than_the_registry_has_records_leave_only_the_newest_stopped_nodes() {
        drain_repeatedly(MAX_NODES_KNOWN as u64 + 10);
    }
}

#[test]
fn a_drained_node_expires_after_a_week() {
    let mut disk = disk();
    let mut deployment = Deployment::start(&mut disk);
    deployment.drain(1);

    deployment.age(DEPARTED_TTL - Duration::from_secs(60));
    assert!(deployment.is_on_record(1));
    deployment.age(Duration::from_secs(60));
    assert!(!deployment.is_on_record(1));

    assert!(deployment.erased.is_empty());
    deployment.age(2 * MIN_SILENCE);
    assert_eq!(deployment.erased, [label(1)].into());
}

#[test]
fn a_drained_node_does_not_expire_while_it_may_have_the_last_copy_of_a_block() {
    let mut disk = disk();
    let mut deployment = Deployment::start(&mut disk);
    deployment.oldest_block_of_successors = 500;
    for number in 1..=NODES {
        deployment.drain(number.into());
    }

    deployment.age(2 * DEPARTED_TTL);
    assert!((1..=NODES).all(|number| deployment.is_on_record(number.into())));

    deployment.oldest_block_of_successors = 0;
    deployment.age(Duration::ZERO);
    assert!(!(1..=NODES).any(|number| deployment.is_on_record(number.into())));
}

#[test]
fn a_revoked_validator_stays_revoked_when_its_instance_is_removed() {
    for is_removed_by_operator in [false, true] {
        let mut disk = disk();
        let mut deployment = Deployment::start(&mut disk);
        deployment.drain(1);
        deployment
            .input(|core, at| {
                core.admin()
                    .set_standing(at, &label(1), SeatApproval::Revoked)
            })
            .unwrap();
        if is_removed_by_operator {
            deployment
                .input(|core, at| core.admin().leave(at, &label(1), DepartureKind::Delete))
                .unwrap();
        }
        deployment.age(2 * DEPARTED_TTL);
        deployment.age(2 * DEPARTED_TTL);
        assert!(
            !deployment
                .state()
                .managed_nodes
                .managed()
                .contains_key(&label(1))
        );

        // A copy of its disk returns.
        let answer = deployment.try_register(1, None);
        let is_barred = matches!(answer, Err(CallError::Refused(CallRefusal::Barred)));
        assert_eq!(is_barred, is_removed_by_operator, "{answer:?}");
        let state = deployment.state();
        assert!(!state.may_validate(&state.nodes.by_key(&key_of(1)).unwrap().record));
    }
}

#[test]
fn starting_a_barred_node_is_refused_and_leaves_it_barred() {
    let mut disk = disk();
    let mut deployment = Deployment::start(&mut disk);
    deployment.drain(1);
    let node = label(1);
    deployment
        .input(|core, at| core.admin().set_standing(at, &node, SeatApproval::Revoked))
        .unwrap();
    deployment
        .input(|core, at| core.admin().leave(at, &node, DepartureKind::Delete))
        .unwrap();

    let answer = deployment.input(|core, at| core.admin().start_node(at, &node));
    assert!(
        matches!(answer, Err(CallError::Refused(CallRefusal::Barred))),
        "{answer:?}"
    );
    assert_eq!(discovery::barred_keys(deployment.state()), [key_of(1)]);
}

/// Four validators, and this many more records like that of node5, which has stopped.
fn with_stopped_nodes(disk: &mut Disk, approval: SeatApproval, count: usize) -> Site<'_> {
    let mut site = Site::start(disk, ClusterRules::for_validators(4), &[1, 2, 3, 4, 5]);
    site.running.remove(&5);
    site.input(|core, at| core.admin().set_standing(at, &label(5), approval))
        .unwrap();
    if approval == SeatApproval::Revoked {
        site.leave(&label(5), DepartureKind::Delete);
    }
    store_copies(&mut site, 5, count);
    site.pass(20);
    site
}

fn has_cut_list(site: &mut Site<'_>) -> bool {
    let warnings = site.status().warnings;
    warnings.iter().any(|warning| warning.code == "list_cut")
}

#[test]
fn stopped_nodes_leave_room_for_a_new_one_and_expire_after_a_day() {
    let mut disk = disk();
    let mut site = with_stopped_nodes(&mut disk, SeatApproval::Approved, MAX_NODES_KNOWN);
    site.register(6, 6, 6, 1).unwrap();

    let peers = discovery::peers(site.core().state());
    assert_eq!(peers.len(), MAX_LISTED_PEERS);
    for node in [1, 2, 3, 4, 6] {
        let is_listed = peers
            .iter()
            .any(|peer| peer.public_key == key(node).public());
        assert!(is_listed, "node{node}");
    }
    site.reconcile();
    assert!(has_cut_list(&mut site));

    site.skip(MIN_SILENCE);
    site.reconcile();
    assert_eq!(site.stored().nodes.len(), 5 + MAX_STOPPED_NODES);
    assert!(!has_cut_list(&mut site));
}

#[test]
fn barred_keys_never_expire_and_leave_room_for_a_new_node() {
    let mut disk = disk();
    let mut site = with_stopped_nodes(&mut disk, SeatApproval::Revoked, MAX_LISTED_PEERS);
    site.skip(2 * DEPARTED_TTL);
    site.reconcile();

    assert_eq!(site.stored().nodes.len(), 5 + MAX_LISTED_PEERS);
    assert!(has_cut_list(&mut site));
    site.register(6, 6, 6, 1).unwrap();
}

#[test]
fn unapproved_nodes_cannot_raise_the_node_numbers_by_one_jump_after_another() {
    let mut disk = disk();
    let mut site = Site::start(&mut disk, ClusterRules::for_validators(4), &[1, 2, 3, 4]);
    let jump = u8::try_from(MAX_NODE_NUMBER_JUMP).unwrap();

    let first = site.register(5, jump, 5, 1).unwrap();
    let second = site.register(6, 2 * jump, 6, 1).unwrap();
    assert_eq!(first.node_id, label(jump));
    assert_eq!(second.node_id, label(jump + 1));
}
