//! Four validators whose own messages go to the direct topic, and who relay as the engine does.

use axolotl_common::VoteKind;

use super::*;
use crate::{DeferredRelays, RelayLimiter, message::Proposal};

/// The copy number that marks a message of the relayed topic.
const RELAYED: u64 = u64::MAX;
/// The first proposer.
const LEADER: usize = 0;
/// The validator that liars single out.
const VICTIM: usize = 3;

struct Gossip {
    net: Loopback,
    relays: Vec<(RelayLimiter, DeferredRelays)>,
    relayed: Vec<Message>,
    /// Nodes that hold evidence, and against whom.
    accusations: BTreeSet<(usize, PublicKey)>,
}

impl Gossip {
    fn new(heights: u64) -> Self {
        let relays = |_| (RelayLimiter::new(Duration::MAX), DeferredRelays::default());
        Self {
            net: Loopback::new(4, heights),
            relays: (0..4).map(relays).collect(),
            relayed: Vec::new(),
            accusations: BTreeSet::new(),
        }
    }

    /// Runs until nothing is left to do. `link` gives what a node gets of a direct message now.
    fn run(&mut self, mut link: impl FnMut(usize, Message) -> Option<Message>) {
        while let Some((node, input)) = self.net.queue.pop_front() {
            match input {
                Input::Message(message) if message.gossip_dedup_nonce != RELAYED => {
                    if let Some(message) = link(node, message) {
                        self.step(node, Input::Message(message));
                    }
                }
                input => self.step(node, input),
            }
        }
    }

    fn step(&mut self, node: usize, input: Input) {
        let driver = &mut self.net.drivers[node];
        let (relays, deferred) = &mut self.relays[node];
        let mut due = Vec::new();
        if let Input::Message(message) = &input {
            let height = driver.height().unwrap();
            let is_admitted = driver.judge(message) == MessageAdmission::Accept;
            if is_admitted || message.height() < height {
                due = deferred.observe(driver, message);
            }
            if is_admitted
                && relays.should_relay(Now::ZERO, height, message)
                && message.gossip_dedup_nonce != RELAYED
                && !driver.is_vote_for_sole_proposal(message)
                && !deferred.defer(driver, message)
            {
                due.push(message.clone());
            }
        }
        let effects = driver.step(Now::ZERO, input);
        for effect in &effects {
            match effect {
                Effect::Broadcast(own) => due.extend(deferred.observe(driver, own)),
                Effect::Misbehaviour(evidence) => {
                    self.accusations.insert((node, *evidence.validator()));
                }
                _ => {}
            }
        }
        for mut message in due {
            message.gossip_dedup_nonce = RELAYED;
            for other in (0..4).filter(|other| *other != node) {
                let input = Input::Message(message.clone());
                self.net.queue.push_back((other, input));
            }
            self.relayed.push(message);
        }
        self.net.perform(node, effects);
    }

    /// Runs without the direct messages that `is_slow` picks, and then with them.
    fn run_with_delay(&mut self, is_slow: impl Fn(usize, &Message) -> bool) {
        let mut slow = Vec::new();
        self.run(|node, message| match is_slow(node, &message) {
            true => {
                slow.push((node, Input::Message(message)));
                None
            }
            false => Some(message),
        });
        assert!(!slow.is_empty());
        self.net.queue.extend(slow);
        self.run(|_, message| Some(message));
    }
}

fn is_proposal(message: &Message) -> bool {
    matches!(message.payload, Payload::Proposal { .. })
}

/// Returns another proposal of the leader for the first height.
fn twin() -> Message {
    let proposer = key(1).public();
    let (hash, block) = block(Height(1), proposer, 9);
    let proposal = Proposal {
        epoch: Epoch(0),
        height: Height(1),
        round: Round(0),
        block_hash: hash,
        valid_round: None,
        proposer,
    };
    let proposal = ConsensusSigner::new(chain(), key(1)).sign_proposal(proposal);
    let proposal = proposal.unwrap().unwrap();
    let payload = Payload::Proposal { proposal, block };
    Message {
        gossip_dedup_nonce: 0,
        payload,
    }
}

#[test]
fn no_message_is_relayed_while_all_validators_agree() {
    let mut gossip = Gossip::new(20);
    gossip.run(|_, message| Some(message));
    assert!(gossip.net.committed.iter().all(|blocks| blocks.len() == 20));
    assert_eq!(gossip.relayed, []);
}

#[test]
fn votes_that_arrive_before_their_proposal_are_not_relayed() {
    let mut gossip = Gossip::new(1);
    gossip.run_with_delay(|node, message| node == VICTIM && is_proposal(message));
    assert_eq!(gossip.net.committed[VICTIM].len(), 1);
    assert_eq!(gossip.relayed, []);
}

#[test]
fn a_double_proposal_is_detected_even_after_the_quorum_has_moved_on() {
    let mut gossip = Gossip::new(2);
    let mut slow = Vec::new();
    gossip.run(|node, message| match node {
        VICTIM if message.height() == Height(1) => {
            slow.push(match is_proposal(&message) {
                true => twin(),
                false => message,
            });
            None
        }
        _ => Some(message),
    });
    assert_eq!(gossip.net.committed[LEADER].len(), 2);
    assert_eq!(gossip.relayed, []);
    let slow = slow.into_iter().map(|m| (VICTIM, Input::Message(m)));
    gossip.net.queue.extend(slow);
    gossip.run(|_, message| Some(message));
    assert_eq!(gossip.accusations, [(VICTIM, key(1).public())].into());
    assert_eq!(gossip.net.committed[VICTIM].len(), 2, "it needs no sync");
}

#[test]
fn a_double_vote_is_detected_even_if_it_arrives_before_the_proposal() {
    let mut gossip = Gossip::new(1);
    let liar = key(2).public();
    let (proposed, _) = block(Height(1), key(1).public(), 0);
    for (node, block) in [(0, proposed), (2, proposed), (VICTIM, Hash([7; 32]))] {
        let vote = crate::message::Vote {
            epoch: Epoch(0),
            height: Height(1),
            round: Round(0),
            kind: VoteKind::Prevote,
            block_hash: Some(block),
            validator: liar,
        };
        let payload = Payload::Vote(
            ConsensusSigner::new(chain(), key(2))
                .sign_vote(vote)
                .unwrap()
                .unwrap(),
        );
        gossip.step(
            node,
            Input::Message(Message {
                gossip_dedup_nonce: 0,
                payload,
            }),
        );
    }
    assert_eq!(gossip.relayed, []);
    gossip.run(|_, message| (message.author() != Some(&liar)).then_some(message));
    assert_eq!(gossip.accusations, [(0, liar), (2, liar)].into());
}

#[test]
fn a_nil_prevote_makes_peers_relay_the_proposal_to_the_voter() {
    let mut gossip = Gossip::new(1);
    let starve = |node, message| (node != VICTIM || !is_proposal(&message)).then_some(message);
    gossip.run(starve);
    assert!(gossip.net.committed[VICTIM].is_empty());
    let propose = gossip.net.drivers[VICTIM].timer_id(TimerKind::Propose, Round(0));
    gossip.step(VICTIM, Input::Timer(propose));
    gossip.run(starve);
    assert_eq!(gossip.net.committed[VICTIM].len(), 1);
}

#[test]
fn proposals_are_relayed_while_a_validator_does_not_vote() {
    let mut gossip = Gossip::new(6);
    gossip.run(|node, message| (node != VICTIM || !is_proposal(&message)).then_some(message));
    let proposals = gossip.relayed.iter().filter(|message| is_proposal(message));
    let heights: BTreeSet<u64> = proposals.map(|message| message.height().0).collect();
    assert_eq!(heights, [3, 4, 5, 6].into());
}

#[test]
fn the_relay_of_a_repeated_message_is_not_deferred() {
    let (mut driver, set) = at_height_five();
    let mut deferred = DeferredRelays::default();
    let message = proposal(0, 2, 2, 5).0;
    assert_eq!(deferred.observe(&driver, &message), []);
    assert!(deferred.defer(&driver, &message));
    assert!(!deferred.defer(&driver, &message));
    driver.step(Now::ZERO, Input::BeginHeight(start(8, &set, None)));
    let nil = vote(3, 5, 0, 4);
    assert_eq!(deferred.observe(&driver, &nil), [], "height 5 is forgotten");
}
