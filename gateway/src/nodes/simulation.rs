//! Seeded runs of the rules for the head, among nodes that fail, lose their data and lie, on a chain
//! that changes its validators and is restored.

use alloy_primitives::keccak256;
use axolotl_common::{Epoch, Hash};

use super::*;

const SEEDS: u64 = 300;
const STEPS: usize = 300;
const NODE_COUNT: usize = 5;
const REVIEW_INTERVAL: Duration = Duration::from_millis(500);

fn mark(epoch: u64, height: u64) -> HeadMark {
    HeadMark::new(&Hash([1; 32]), Epoch(epoch), Height(height))
}

struct Run {
    seed: u64,
    draw_count: u64,
    now: Instant,
    nodes: Nodes,
    /// The chain's real head.
    head: HeadMark,
    /// Whether each node can prove the head that it reports.
    has_proof: [bool; NODE_COUNT],
    /// The newest head that the gateway has accepted a proof of, by the test's own record.
    proven: Option<HeadMark>,
}

impl Run {
    fn new(seed: u64) -> Self {
        let nodes = Nodes::default();
        nodes.replace_list((0..NODE_COUNT).map(|number| NodeEndpoints {
            name: format!("node{number}"),
            urls: Vec::new(),
            peer_id: None,
            is_observer: false,
        }));
        Self {
            seed,
            draw_count: 0,
            now: Instant::now(),
            nodes,
            head: mark(0, 1),
            has_proof: [false; NODE_COUNT],
            proven: None,
        }
    }

    fn draw(&mut self, bound: u64) -> u64 {
        self.draw_count += 1;
        let hash = keccak256([self.seed, self.draw_count].map(u64::to_be_bytes).concat());
        u64::from(u16::from_be_bytes([hash[0], hash[1]])) % bound
    }

    fn report(&mut self, index: usize, head: HeadMark, is_ready: bool) {
        let node = &self.nodes.all()[index];
        node.set_ready(is_ready);
        self.nodes.found(node, "address", head);
        self.has_proof[index] = head == self.head;
    }

    fn step(&mut self) {
        let index = self.draw(NODE_COUNT as u64) as usize;
        let node = Arc::clone(&self.nodes.all()[index]);
        let (epoch, height) = (self.head.epoch().0, self.head.height());

        match self.draw(40) {
            0 => self.head = mark(epoch + 64, 1 + self.draw(height)),
            1 => self.head = mark(epoch + 1, height + 1),
            2..=5 => self.head = mark(epoch, height + 1 + self.draw(100)),
            6..=12 => self.report(index, self.head, true),
            13..=15 => self.report(index, mark(0, 0), false),
            16..=17 => {
                let old_copy = mark(self.draw(epoch + 1), self.draw(height));
                self.report(index, old_copy, false);
            }
            18..=19 => {
                let lie = mark(epoch + self.draw(2), self.draw(2 * height + 200));
                self.report(index, lie, true);
            }
            20..=24 => {
                node.set_address(None);
            }
            25..=30 => self.read(&node),
            _ => self.review(),
        }
    }

    /// Has a node answer a client, if it is callable and has the head that the gateway demands.
    fn read(&self, node: &Node) {
        let head = node.reported_head();
        if node.address().is_some() && head.reaches(&self.nodes.shown()) {
            self.nodes.record_answer_head(node, head);
        }
    }

    /// Lets the gateway review its head and collect proofs, as its background tasks do.
    fn review(&mut self) {
        self.now += REVIEW_INTERVAL;
        self.nodes.review(self.now);

        let shown = self.nodes.shown();
        let keeps_proven_head = self.proven.is_none_or(|proven| {
            (shown.epoch(), shown.height()) >= (proven.epoch(), proven.height())
                && shown.height() >= proven.height()
        });
        let (seed, proven) = (self.seed, self.proven);
        assert!(keeps_proven_head, "seed {seed}: {shown} after {proven:?}");

        for (node, has_proof) in self.nodes.all().iter().zip(self.has_proof) {
            let head = CertifiedHead {
                mark: node.reported_head(),
                last_restart: None,
            };
            let is_asked = node.address().is_some() && self.nodes.may_prove_more(node);
            if is_asked && has_proof && self.nodes.offer_certified(node, head) {
                self.proven = Some(head.mark);
            }
        }
    }

    /// Replaces all nodes with honest ones, and lets the chain run.
    fn heal(&mut self) {
        let renamed = |node: &Arc<Node>| NodeEndpoints {
            name: format!("new {}", node.endpoints.name),
            ..node.endpoints.clone()
        };
        self.nodes
            .replace_list(self.nodes.all().iter().map(renamed));

        for _ in 0..20 {
            self.head = self.head.of_next_block();
            for index in 0..NODE_COUNT {
                self.report(index, self.head, true);
            }
            self.review();
        }
        self.review();
    }
}

#[test]
fn the_head_never_falls_below_a_proven_one_and_no_lie_outlasts_its_nodes() {
    for seed in 0..SEEDS {
        let mut run = Run::new(seed);
        for _ in 0..STEPS {
            run.step();
        }

        run.heal();
        assert_eq!(run.nodes.shown(), run.head, "seed {seed}");
        assert!(run.nodes.has_current(), "seed {seed}");
    }
}
