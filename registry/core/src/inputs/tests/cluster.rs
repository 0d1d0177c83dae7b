//! A core whose validators send heartbeats.

use axolotl_common::registry_api::Incident;
use serde_json::json;

use super::*;

/// Four validators under a registry, and the events that it has stored.
pub(crate) struct Cluster<'a> {
    pub(crate) life: Life<'a>,
    pub(crate) machine: Vec<ListedInstance>,
    pub(crate) events: Vec<Event>,
    pub(crate) seq: [u64; NODES as usize + 1],
}

impl<'a> Cluster<'a> {
    pub(crate) fn start(disk: &'a mut Disk) -> Self {
        let (mut life, mut machine) = (Life::start(disk, 1).unwrap(), Vec::new());
        life.reconcile(&mut machine).unwrap();
        for i in 1..=NODES {
            life.register(i).unwrap();
        }
        let mut cluster = Self {
            life,
            machine,
            events: Vec::new(),
            seq: Default::default(),
        };
        cluster.round(&[(1, None), (2, None), (3, None), (4, None)]);
        cluster
    }

    pub(crate) fn input<T>(
        &mut self,
        input: impl FnOnce(&mut RegistryCore, ClockReadings) -> InputOutcome<T>,
    ) -> T {
        let events = &mut self.events;
        let logged = |core: &mut RegistryCore, at| {
            let outcome = input(core, at);
            for effect in &outcome.effects {
                if let Effect::Event(event) = effect {
                    events.push(event.clone());
                }
            }
            outcome
        };
        self.life.input(logged).unwrap()
    }

    /// After five seconds, these validators report their longest waits.
    pub(crate) fn round(&mut self, waits: &[(u8, Option<u32>)]) {
        self.life.at.monotonic_now += Duration::from_secs(5);
        self.life.at.wall_ms += 5_000;
        for &(i, wait) in waits {
            let seq = &mut self.seq[usize::from(i)];
            *seq += 1;
            let height = self.life.at.wall_ms / 5_000;
            let beat = json!({
                "node_id": NodeId::numbered(i.into()), "incarnation": 1, "seq": *seq, "height": height, "epoch": 0, "tx_pool_size": 0,
                "peers": 3, "voting": true, "commits": { "transactions": 0, "longest_wait_ms": wait },
            });
            let beat = serde_json::from_value(beat).unwrap();
            let (key, counter) = (key(i).public(), self.life.at.wall_ms);
            let answer = self.input(|core, at| {
                core.nodes().heartbeat(
                    at,
                    VerifiedCaller {
                        key,
                        request_counter: counter,
                    },
                    beat,
                )
            });
            answer.unwrap();
        }
    }

    /// The other validators report one wait.
    pub(crate) fn without_the_last(&mut self, wait: Option<u32>) {
        self.round(&[(1, wait), (2, wait), (3, wait)]);
    }

    pub(crate) fn everybody(&mut self, wait: Option<u32>) {
        self.round(&[(1, wait), (2, wait), (3, wait), (4, wait)]);
    }

    pub(crate) fn crash_the_last(&mut self) {
        let Instance {
            node,
            runtime_handle: token,
            ..
        } = self.machine[3].instance.clone();
        let exit = InstanceExit::Crash(CrashCause::ExitStatusUnknown);
        self.input(|core, at| {
            core.runtime().instance_changed(
                at,
                RuntimeChange::Ended {
                    node,
                    runtime_handle: token,
                    exit,
                },
            )
        });
        let instance = Instance {
            spawn_attempt: 2,
            runtime_handle: "restarted".to_owned(),
            ..self.machine[3].instance.clone()
        };
        self.input(|core, at| {
            core.reconciler()
                .start_action(at, PlanAction::Start(instance.node.clone()))
        });
        self.input(|core, at| core.runtime().spawned(at, instance));
    }

    pub(crate) fn restart_registry(&mut self) {
        self.life.at.monotonic_now = Now::ZERO;
        let stored = self.life.disk.stored.clone();
        let opened = RegistryCore::open(stored, settings(), StartId([2; 16]), self.life.at);
        self.life.core = self.life.disk.settle(opened.unwrap()).unwrap();
        self.life.core.restore_from_events(&self.events);
    }

    pub(crate) fn incident(&self) -> Incident {
        let mut incidents = self.life.core.views().incidents().incidents;
        assert_eq!(incidents.len(), 1, "{incidents:#?}");
        incidents.remove(0)
    }
}

pub(crate) fn disk() -> Disk {
    Disk {
        stored: StoreContents::default(),
        left: usize::MAX,
    }
}
