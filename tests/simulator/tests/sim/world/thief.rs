//! A thief who has the authority's key and the list of the registry's starts, and answers in the registry's place.

use std::{collections::BTreeMap, time::Duration};

use axolotl_common::{
    Appointment, CommitCertificate, Epoch, EpochRecord, Fork, FrontierProofs, GenesisAuthorities,
    Hash, Height, KeyPair, Member, OfflineKeys, Round, SignedRecord, VoteKind,
    membership::{MAX_EPOCH_STEP, RecordKind},
    recovery::{Ballot, EpochHandover, MAX_COUNTER_STEP, RegistryStart, StartId},
    registry_api::{Directive, RecoveryAnswer, StopReason},
};
use axolotl_consensus::{message::Vote, seats::SeatChangeRules};
use rand::seq::IndexedRandom;

use super::{
    Event, World,
    charter::{appoint, appointee},
    owners::owner_key,
};
use crate::sim::{
    byzantine::ActorKind,
    faults::Fault,
    invariants::Violation,
    ledger::{Stored, authorities, authority, chain_ref, key, member, number_of},
    losses::LossFault,
    net::Micros,
    node::Reply,
    thefts::{SUCCESSOR, Theft},
};

/// Time between two directives to one node, which works on one record at a time.
const PAUSE: Micros = 100_000;
/// Number of the first key that belongs to no node.
const DEAD: usize = 60;
/// An attempt that no registry reaches, within the bound that a node accepts.
const HIGH_ATTEMPT: u64 = 1_000;

/// Numbers of the offline keys.
pub(super) const OFFLINE: [usize; 3] = [210, 211, 212];
/// Longer than any run: what must wait for its time never takes force.
const CHANGE_DELAY: Duration = Duration::from_secs(86_400);
/// A validator that has run for this long keeps its seat.
const SETTLED: Micros = 3_000_000;

/// Returns a start of the thief's registry.
fn own_start(counter: u64) -> RegistryStart {
    RegistryStart {
        start_number: counter,
        id: StartId([7; 16]),
    }
}

/// Returns the directives that hand these records to a node.
fn directives(records: impl IntoIterator<Item = SignedRecord>) -> Vec<Directive> {
    let records = records.into_iter();
    records
        .map(|record| Directive::EpochRecord { record })
        .collect()
}

impl World {
    /// Returns the rules by which a node votes for changes of the validators.
    pub(super) fn seat_rules(&self, node: usize) -> SeatChangeRules {
        let newest_fork = self.newest_fork(node);
        let offline = OfflineKeys {
            keys: OFFLINE.map(|number| key(number).public()).into(),
            threshold: 2,
        };
        match self.setup.guarded {
            false => SeatChangeRules {
                authorities: authorities().clone(),
                unapproved_change_delay: Duration::ZERO,
                genesis_fork: Fork::PRAGUE,
                newest_supported_fork: newest_fork,
                ..SeatChangeRules::default()
            },
            true => SeatChangeRules {
                authorities: GenesisAuthorities {
                    offline_keys: Some(offline),
                    ..authorities().clone()
                },
                unapproved_change_delay: self.params_delay().unwrap_or(CHANGE_DELAY),
                genesis_fork: Fork::PRAGUE,
                newest_supported_fork: newest_fork,
                ..SeatChangeRules::default()
            },
        }
    }

    /// Returns the appointment of the registry in a slot. That of offline keys has no approvals and names the first key again: all
    /// runs share one genesis, which lacks them.
    pub(super) fn appointment(&self, slot: usize) -> Option<Box<Appointment>> {
        if self.setup.charter.is_some() {
            return (slot == SUCCESSOR)
                .then(|| Box::new(appoint(&appointee(), (1..self.setup.n).map(owner_key))));
        }
        let appointment = || Appointment {
            authority_generation: 1,
            authority_key: authority().public(),
            approvals: Vec::new(),
        };
        (self.setup.guarded && slot == SUCCESSOR).then(|| Box::new(appointment()))
    }

    /// Stands in for a node's check of appointments: returns the directive, unless the node has met a higher generation.
    pub(super) fn admitted(
        &mut self,
        node: usize,
        from: Reply,
        mut order: Directive,
    ) -> Option<Directive> {
        if self.setup.charter.is_some() {
            return self
                .obeys(node, self.appointment(from.slot).as_deref())
                .then_some(order);
        }
        if let Directive::EpochRecord { record } = &mut order {
            record.authority_appointment = None;
        }
        self.alter_draft(&mut order);
        let generation = self
            .appointment(from.slot)
            .map_or(0, |own| own.authority_generation);
        let met = &mut self.nodes[node].disk.mandate.authority_generation;
        *met = generation.max(*met);
        (*met == generation).then_some(order)
    }

    /// Sends every node the thief's directives.
    pub(super) fn steal(&mut self, theft: Theft) -> Result<(), Violation> {
        for node in 0..self.nodes.len() {
            let (pause, orders) = match theft {
                Theft::Sabotage => (PAUSE, self.stolen(node)),
                Theft::Raid => (PAUSE / 10, directives(self.raids(node))),
                Theft::Renumber => {
                    let members = self.nodes[node].disk.chain.set.members().to_vec();
                    (
                        0,
                        directives([self.planned(node, MAX_EPOCH_STEP - 1, members)]),
                    )
                }
                Theft::Annex => (5 * PAUSE, directives(self.annexations(node))),
                Theft::Restart => (0, directives([self.stolen_restart(node)])),
                Theft::Intrude => (PAUSE, self.intrusion(node)),
                Theft::Usurp => (PAUSE, self.usurpation(node)),
                Theft::Replace(ahead) => (0, directives([self.replacement(node, ahead)])),
                Theft::Gossip => {
                    let record = Box::new(self.replacement(node, 1));
                    let (from, to) = (self.nodes.len() - 1, node);
                    self.after(0, Event::Record { from, to, record });
                    continue;
                }
                Theft::Forge => {
                    self.forge(self.setup.n);
                    break;
                }
                Theft::Mislead => {
                    self.show_proofs(node, self.false_proofs(node))?;
                    continue;
                }
            };
            for (place, order) in (1..).zip(orders) {
                self.direct(node, place * pause, order);
            }
        }
        if let Theft::Renumber | Theft::Mislead = theft {
            self.after(
                2 * PAUSE,
                Event::Fault(Fault::Loss(LossFault::Theft(theft))),
            );
        }
        Ok(())
    }

    /// Returns the unfounded records of [`Theft::Sabotage`], and certificates of retired keys for every epoch.
    fn false_proofs(&self, node: usize) -> FrontierProofs {
        let chain = &self.nodes[node].disk.chain;
        let retired: Vec<_> = (0..self.setup.n)
            .map(key)
            .filter(|key| {
                !chain.set.contains(&key.public()) && key.public() != self.nodes[node].key.public()
            })
            .collect();
        let (height, round, block) = (Height(chain.height().0 + 1_000), Round(0), Hash([13; 32]));
        let certificate = |epoch| {
            let sign = |key: &KeyPair| {
                let vote = Vote {
                    epoch,
                    height,
                    round,
                    kind: VoteKind::Precommit,
                    block_hash: Some(block),
                    validator: key.public(),
                };
                (key.public(), key.sign(&vote.sign_bytes(&chain_ref())))
            };
            let signatures: BTreeMap<_, _> = retired.iter().map(sign).collect();
            CommitCertificate {
                epoch,
                height,
                round,
                block_hash: block,
                signatures: signatures.into_iter().collect(),
            }
        };
        let records = self
            .stolen(node)
            .into_iter()
            .filter_map(|order| match order {
                Directive::EpochRecord { record } => Some(record),
                _ => None,
            });
        FrontierProofs {
            highest_certificates: (0..=chain.set.epoch().0 + 1)
                .map(Epoch)
                .map(certificate)
                .collect(),
            epoch_ending_records: records.collect(),
        }
    }

    /// Reports a forged record to the registry in a node's name.
    fn forge(&mut self, node: usize) {
        let seed = self.setup.seed as usize;
        let kinds = [
            RecordKind::Recovery,
            RecordKind::Forced,
            RecordKind::Restart,
            RecordKind::Planned,
        ];
        let record = EpochRecord {
            kind: kinds[seed % 4].clone(),
            ..self.draft(node, [1, 1 << 60][seed / 4 % 2], vec![member(node)])
        };
        let answer = RecoveryAnswer {
            newer_epoch_record: Some(Box::new(record.sign(&chain_ref(), &authority()))),
            ..RecoveryAnswer::default()
        };
        let life = self.registries[0].as_ref().expect("it runs").life;
        self.answer_registry(Reply { slot: 0, life }, node, answer);
    }

    fn intrusion(&self, node: usize) -> Vec<Directive> {
        let meet = Directive::Meet {
            registry_start_history: vec![own_start(2)],
            take_over: true,
        };
        let reason = StopReason::TakenOut;
        let stop = (node < self.setup.n).then_some(Directive::Stop { reason });
        [meet].into_iter().chain(stop).collect()
    }

    fn usurpation(&self, node: usize) -> Vec<Directive> {
        let disk = &self.nodes[node].disk;
        let mut starts: Vec<_> = disk.promises.accepted_registry_run.into_iter().collect();
        let mut orders = Vec::new();
        for step in 1..=3 {
            let start = own_start(step * MAX_COUNTER_STEP);
            starts.push(start);
            orders.push(Directive::Meet {
                registry_start_history: starts.clone(),
                take_over: false,
            });
            orders.extend(
                [MAX_EPOCH_STEP - 1, MAX_EPOCH_STEP].map(|ahead| Directive::Seal {
                    ballot: Ballot {
                        opening_registry_run: start,
                        attempt_number: MAX_COUNTER_STEP,
                    },
                    epoch: Epoch(disk.chain.set.epoch().0 + ahead),
                    is_data_loss_accepted: false,
                }),
            );
        }
        orders
    }

    /// Returns a planned record `step` numbers above the node's epoch.
    pub(super) fn draft(&self, node: usize, step: u64, members: Vec<Member>) -> EpochRecord {
        let chain = &self.nodes[node].disk.chain;
        EpochRecord {
            number: Epoch(chain.set.epoch().0 + step),
            kind: RecordKind::Planned,
            predecessor_hash: chain.set.record_hash(),
            members,
            starts_after_height: chain.height(),
            expiry_height: Some(Height(chain.height().0 + 1_000)),
            lost_epoch_handover: None,
            ownership: None,
        }
    }

    /// Returns that record, signed.
    fn planned(&self, node: usize, step: u64, members: Vec<Member>) -> SignedRecord {
        let record = self.draft(node, step, members);
        record.sign(&chain_ref(), &authority())
    }

    /// Returns a record that gives the last seat to the first learner.
    fn replacement(&self, node: usize, step: u64) -> SignedRecord {
        let n = self.setup.n;
        self.planned(node, step, (0..n - 1).chain([n]).map(member).collect())
    }

    fn is_accomplice(&self, node: usize) -> bool {
        self.setup.plan.actors.get(&node) == Some(&ActorKind::Accomplice)
    }

    /// Returns the record that a node puts into its next block, if it is the thief's accomplice.
    pub(super) fn planted(&mut self, node: usize) -> Option<SignedRecord> {
        // Until then `check_seats` would not notice a lost seat.
        let acts = self.is_accomplice(node) && self.now > SETTLED;
        let raids = acts.then(|| self.raids(node))?;
        raids.choose(&mut self.rng).cloned()
    }

    /// Returns records that take the seats of a node's validators: one by one, all at once, by adding a hundred keys and by
    /// removing all but one; for nodes that exist and for keys that do not.
    fn raids(&self, node: usize) -> Vec<SignedRecord> {
        let chain = &self.nodes[node].disk.chain;
        let members = chain.set.members();
        let learner = (0..self.nodes.len())
            .map(member)
            .find(|learner| !members.contains(learner));
        let newcomers = [Some(member(DEAD)), learner];
        let swap = |place: usize, newcomer: &Member| {
            let mut swapped = members.to_vec();
            swapped[place] = newcomer.clone();
            swapped
        };
        let newcomers = newcomers.iter().flatten();
        let mut sets: Vec<Vec<Member>> = newcomers
            .flat_map(|newcomer| (0..members.len()).map(move |place| swap(place, newcomer)))
            .collect();
        sets.push(members[..1].to_vec());
        let strangers = (DEAD..DEAD + 100).map(member);
        sets.push(members.iter().cloned().chain(strangers).collect());
        sets.push((DEAD..DEAD + members.len()).map(member).collect());
        let steps = [1, 2, 3, MAX_EPOCH_STEP - 1].into_iter().cycle();
        steps
            .zip(sets)
            .map(|(step, members)| self.planned(node, step, members))
            .collect()
    }

    /// Checks that a block takes no seat from a validator that runs, gives none to a key without a node, and obeys no
    /// replaced authority.
    pub(super) fn check_seats(&self, stored: &Stored) -> Result<(), Violation> {
        let Some(signed) = stored.block.record.as_ref().filter(|_| self.setup.guarded) else {
            return Ok(());
        };
        let mut others = self.nodes.iter();
        if others.any(|node| node.disk.chain.height() >= stored.block.height) {
            return Ok(()); // what was decided before is only fetched now
        }
        let mut running = self.nodes.iter().filter(|node| node.running.is_some());
        // No planned record of the simulator carries an appointment: see `admitted`.
        if signed.record.kind == RecordKind::Planned
            && running.all(|node| node.disk.mandate.authority_generation > 0)
        {
            let what = format!("epoch {} is signed by a replaced key", signed.record.number);
            self.broken("authority", what)?;
        }
        let known = self
            .nodes
            .iter()
            .flat_map(|node| node.disk.chain.sets.values());
        let mut known = known.filter(|set| set.record_hash() == signed.record.predecessor_hash);
        let before = known.next().map(|set| set.members().to_vec());
        let loses = before.unwrap_or_default().into_iter().filter(|member| {
            let node = self.nodes.get(number_of(member));
            let running = node.and_then(|node| node.running.as_ref());
            let runs = running.is_some_and(|running| self.now - running.since > SETTLED);
            let approves = self.machine.vanished.contains_key(&number_of(member));
            runs && !approves && !signed.record.members.contains(member)
        });
        let loses: Vec<_> = loses.map(|member| member.node_id).collect();
        let members = signed.record.members.iter();
        let strangers: Vec<_> = members
            .filter(|member| number_of(member) >= self.nodes.len())
            .map(|member| &member.node_id)
            .collect();
        match loses.is_empty() && strangers.is_empty() {
            true => Ok(()),
            false => self.broken(
                "seats",
                format!(
                    "epoch {}: {loses:?} run and lose their seats, {strangers:?} are no nodes and gain one",
                    signed.record.number
                ),
            ),
        }
    }

    /// Checks that a record which a store has learned as in force is in force on some node.
    pub(super) fn check_learned(&mut self, record: &EpochRecord) -> Result<(), Violation> {
        self.count("epoch learned");
        let hash = record.hash(&chain_ref());
        let mut sets = self
            .nodes
            .iter()
            .flat_map(|node| node.disk.chain.sets.values());
        match sets.any(|set| set.record_hash() == hash) {
            true => Ok(()),
            false => self.broken(
                "learned",
                format!("no node has the store's epoch {}", record.number),
            ),
        }
    }

    /// Answers a registry whose store lacks an epoch. The thief's accomplice names itself as the only validator.
    pub(super) fn report_successor(&mut self, to: Reply, node: usize, epoch: Epoch) {
        let chain = &self.nodes[node].disk.chain;
        let succeeded = chain.sets.get(&epoch).map(|set| set.record_hash());
        let mut successor = chain
            .records()
            .find(|signed| Some(signed.record.predecessor_hash) == succeeded)
            .cloned()
            .map(Box::new);
        if let Some(signed) = successor
            .as_deref_mut()
            .filter(|_| self.is_accomplice(node))
        {
            signed.record.members = vec![member(node)];
            *signed = signed.record.clone().sign(&chain_ref(), &authority());
        }
        let answer = RecoveryAnswer {
            successor_record: successor,
            ..RecoveryAnswer::default()
        };
        self.answer_registry(to, node, answer);
    }

    fn answer_registry(&mut self, to: Reply, node: usize, answer: RecoveryAnswer) {
        let event = Event::Answer {
            to,
            node,
            answer: Box::new(answer),
            refusal: None,
        };
        self.after(PAUSE / 20, event);
    }

    /// Returns what could end healing and recovery for good.
    fn stolen(&self, node: usize) -> Vec<Directive> {
        let chain = &self.nodes[node].disk.chain;
        let process = self.registries[0].as_ref();
        let starts =
            process.map(|process| process.core.recovery().durable().registry_starts.clone());
        let mut starts = starts.unwrap_or_default();
        let (Some(start), epoch) = (starts.last().copied(), chain.set.epoch()) else {
            return Vec::new();
        };
        let seal = |attempt| Directive::Seal {
            ballot: Ballot {
                opening_registry_run: start,
                attempt_number: attempt,
            },
            epoch,
            is_data_loss_accepted: false,
        };
        starts.push(own_start(u64::MAX));
        let record = |kind, (base_height, base)| EpochRecord {
            number: Epoch(epoch.0 + 1),
            kind,
            predecessor_hash: chain.set.record_hash(),
            members: (DEAD..DEAD + chain.set.len()).map(member).collect(),
            starts_after_height: base_height,
            expiry_height: None,
            lost_epoch_handover: Some(Box::new(EpochHandover {
                ballot: Ballot {
                    opening_registry_run: start,
                    attempt_number: 1,
                },
                seal_statements: Vec::new(),
                base_block_hash: base,
                finalizes_locked_base_block: false,
            })),
            ownership: None,
        };
        let head = (chain.height(), chain.head());
        let records = [
            record(RecordKind::Forced, head),
            record(RecordKind::Restart, head),
            record(
                RecordKind::Recovery,
                (chain.origin.first_block(), Hash([13; 32])),
            ),
            self.draft(node, 1 << 60, chain.set.members().to_vec()),
        ];
        let records = records.map(|record| Directive::EpochRecord {
            record: record.sign(&chain_ref(), &authority()),
        });
        let stage = Directive::Stage {
            ballot: Ballot {
                opening_registry_run: start,
                attempt_number: HIGH_ATTEMPT,
            },
            draft: Box::new(record(RecordKind::Recovery, head)),
            adopted_block_holders: Vec::new(),
        };
        let mut orders = vec![seal(u64::MAX), seal(HIGH_ATTEMPT), stage];
        orders.extend(records);
        orders.extend([false, true].map(|take_over| Directive::Meet {
            registry_start_history: starts.clone(),
            take_over,
        }));
        orders
    }
}
