//! The nodes that the gateway knows, and the order in which they are asked.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use alloy_primitives::Address;
use axolotl_common::{Height, Origin, head_mark::HeadMark, registry_api::HistoryFloor};
use axolotl_jsonrpc::subscriptions::MAX_LAG;
use axolotl_service::url_secrets;
use parking_lot::{Mutex, MutexGuard, RwLock};
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::timeout};

use crate::{merging::ReadLanes, outbox::Outbox};

/// Most nodes: as many as a chain may have validators, and as many observers.
pub(crate) const MAX_NODES: usize = 256;
/// Nodes that must have a head before the gateway holds on to it: a single one may lie.
const CONFIRMING_NODES: usize = 2;
/// Time for a second node to get there: blocks are final, so others have one within a second, if the chain runs at all.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(3);

/// What identifies a node, and where it may be found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeEndpoints {
    /// Label, or the address where nothing else is known.
    pub(crate) name: String,
    /// JSON-RPC addresses of the node, the one to try first in front.
    pub(crate) urls: Vec<String>,
    /// libp2p peer id, where a registry names it. Another node that answers at an address is not this one.
    pub(crate) peer_id: Option<String>,
    /// Whether the node never votes: reads go there first.
    pub(crate) is_observer: bool,
}

/// A node.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) place: NodeEndpoints,
    pub(crate) outbox: Arc<Outbox>,
    pub(crate) lanes: ReadLanes,
    /// Address at which the node answers and has caught up; `None` while it does not.
    address: watch::Sender<Option<Arc<str>>>,
    head: Mutex<HeadMark>,
    /// Lowest height from which on the node holds every block, as its last status says.
    oldest: AtomicU64,
    holds_all: AtomicBool,
    /// Has shown a head that no other node has got to. Until one does, its heads do not count.
    is_doubted: AtomicBool,
    /// Whether what the node takes gets into a block: one that has just started reaches no other yet.
    is_ready: AtomicBool,
    was_ready: AtomicBool,
    /// Calls under way.
    calls: AtomicUsize,
    answered_at: Mutex<Option<Instant>>,
}

impl Node {
    pub(crate) fn new(place: NodeEndpoints) -> Arc<Self> {
        Arc::new(Self {
            place,
            outbox: Arc::default(),
            lanes: ReadLanes::closed(),
            address: watch::Sender::new(None),
            head: Mutex::default(),
            oldest: AtomicU64::new(0),
            holds_all: AtomicBool::new(true),
            is_doubted: AtomicBool::new(false),
            is_ready: AtomicBool::new(false),
            was_ready: AtomicBool::new(false),
            calls: AtomicUsize::new(0),
            answered_at: Mutex::default(),
        })
    }

    /// Returns where the node is to be called; `None` while it cannot be.
    pub(crate) fn address(&self) -> Option<Arc<str>> {
        self.address.borrow().clone()
    }

    /// Records that the node can be called at an address, or that it cannot. Returns whether that is news.
    pub(crate) fn set_address(&self, address: Option<Arc<str>>) -> bool {
        self.address.send_if_modified(|current| {
            let is_news = *current != address;
            *current = address;
            is_news
        })
    }

    /// Whether transactions that the node takes get into blocks, as its last status says.
    pub(crate) fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::Relaxed)
    }

    /// Records whether transactions that the node takes get into blocks.
    pub(crate) fn set_ready(&self, is_ready: bool) {
        self.is_ready.store(is_ready, Ordering::Relaxed);
        self.was_ready.fetch_or(is_ready, Ordering::Relaxed);
    }

    /// Whether this gateway has ever seen the node ready. Otherwise it may be far behind without
    /// knowing, like the successor of validators that are all down, and a gateway that has just
    /// started has no head to hold it to.
    pub(crate) fn was_ready(&self) -> bool {
        self.was_ready.load(Ordering::Relaxed)
    }

    /// Resolves when the node can no longer be called.
    pub(crate) async fn lost(&self) {
        let mut address = self.address.subscribe();
        // The sender lives as long as this node.
        let _ = address.wait_for(Option::is_none).await;
    }

    pub(crate) fn head(&self) -> MutexGuard<'_, HeadMark> {
        self.head.lock()
    }

    /// Records a head that the node has shown.
    pub(crate) fn note_head(&self, head: HeadMark) {
        self.head().raise_to(head);
    }

    /// Records the lowest height from which on the node holds every block.
    pub(crate) fn set_oldest(&self, height: Height, origin: Origin) {
        self.holds_all
            .store(origin.is_history_complete(height), Ordering::Relaxed);
        self.oldest.store(height.0, Ordering::Relaxed);
    }

    /// Returns the lowest height from which on the node holds every block.
    pub(crate) fn oldest(&self) -> Height {
        Height(self.oldest.load(Ordering::Relaxed))
    }

    /// Whether the node has the whole chain: it has dropped no blocks, and has fetched those before it joined.
    pub(crate) fn holds_all(&self) -> bool {
        self.holds_all.load(Ordering::Relaxed)
    }

    /// Returns when the node last answered a call.
    pub(crate) fn answered_at(&self) -> MutexGuard<'_, Option<Instant>> {
        self.answered_at.lock()
    }

    /// Counts a call until the guard is dropped.
    pub(crate) fn begin_call(self: &Arc<Self>) -> Calling {
        self.calls.fetch_add(1, Ordering::Relaxed);
        Calling(Arc::clone(self))
    }
}

/// A call under way.
#[derive(Debug)]
pub(crate) struct Calling(Arc<Node>);

impl Drop for Calling {
    fn drop(&mut self) {
        self.0.calls.fetch_sub(1, Ordering::Relaxed);
    }
}

/// What more than one node says about the head.
#[derive(Debug, Default)]
struct HeadAgreement {
    /// The newest head that enough nodes have; `None` where one of two nodes may just as well be stuck.
    head: Option<HeadMark>,
    awaited: Option<Awaited>,
}

/// A head that a client was shown, to which other nodes should get.
#[derive(Clone, Copy, Debug)]
struct Awaited {
    head: HeadMark,
    /// Where enough nodes were when it was noted.
    common: HeadMark,
    /// When that was; of two nodes, when the other one was last seen there.
    since: Instant,
}

/// All nodes.
#[derive(Debug, Default)]
pub(crate) struct Nodes {
    list: RwLock<Arc<[Arc<Node>]>>,
    /// The newest head that any client was shown.
    shown: watch::Sender<HeadMark>,
    witnessed: Mutex<HeadAgreement>,
    /// The lowest block that the chain is meant to keep, once that is known.
    floor: RwLock<Option<HistoryFloor>>,
    turn: AtomicUsize,
    /// Changes whenever a node can be called again.
    returned: watch::Sender<u64>,
}

impl Nodes {
    /// Returns all nodes.
    pub(crate) fn all(&self) -> Arc<[Arc<Node>]> {
        Arc::clone(&self.list.read())
    }

    /// Takes over a list of places: nodes that are in it already stay as they are. Returns those that are gone.
    pub(crate) fn follow(&self, places: impl Iterator<Item = NodeEndpoints>) -> Vec<Arc<Node>> {
        let known = self.all();
        let of = |place: NodeEndpoints| {
            let mut same = known.iter().filter(|node| node.place == place);
            same.next().cloned().unwrap_or_else(|| Node::new(place))
        };
        let list: Arc<[Arc<Node>]> = places.take(MAX_NODES).map(of).collect();
        let is_gone = |node: &&Arc<Node>| !list.iter().any(|other| Arc::ptr_eq(node, other));
        let gone = known.iter().filter(is_gone).cloned().collect();
        *self.list.write() = list;
        gone
    }

    /// Records the lowest block that the chain is meant to keep.
    pub(crate) fn set_floor(&self, floor: Option<HistoryFloor>) {
        *self.floor.write() = floor;
    }

    /// Whether a node lacks old blocks that the chain is meant to keep, so that a hash which it
    /// does not know may be in them.
    pub(crate) fn lacks_history(&self, node: &Node) -> bool {
        if node.holds_all() {
            return false;
        }

        let floor = *self.floor.read();
        let head = Height(node.head().height());
        floor.is_some_and(|floor| node.oldest() > floor.at(head))
    }

    /// Records that a node can be called.
    pub(crate) fn found(&self, node: &Node, address: &str, head: HeadMark) {
        node.note_head(head);
        if node.set_address(Some(address.into())) {
            tracing::info!(node = %node.place.name, address = url_secrets::shown(address), height = head.height(), "node is responding");
            self.returned.send_modify(|count| *count += 1);
        }
    }

    /// Returns the newest head that any client was shown.
    pub(crate) fn shown(&self) -> HeadMark {
        *self.shown.borrow()
    }

    /// Whether clients may remember a head that one node reports: all other nodes have to reach it before they answer them.
    /// One far ahead of the others is not credible, nor is an epoch that no second node has reported.
    pub(crate) fn is_credible(&self, head: &HeadMark) -> bool {
        let is_near = |common: HeadMark| {
            head.epoch() <= common.epoch()
                && head.height() <= common.height().saturating_add(MAX_LAG)
        };
        let reviewed = self.witnessed.lock().head;
        // A second node may have reported it since the last review.
        reviewed.is_none_or(is_near) || common_head(&self.callable()).is_none_or(is_near)
    }

    /// Returns whether an answer that a node gives at this head may be shown to clients.
    fn counts(&self, node: &Node, head: &HeadMark) -> bool {
        self.is_credible(head) && !node.is_doubted.load(Ordering::Relaxed)
    }

    /// Returns whether a node is ready, and its head counts. If no second node confirms that head,
    /// clients are answered by the others, however old their blocks are.
    pub(crate) fn has_current(&self) -> bool {
        self.all().iter().any(|node| {
            // Copied, because `counts` locks the head of every node.
            let head = *node.head();
            node.is_ready() && self.counts(node, &head)
        })
    }

    /// Records the head of a node's answer, which counts if it is credible and the node is not doubted. Returns whether
    /// later reads are held to it.
    pub(crate) fn show(&self, node: &Node, head: HeadMark) -> bool {
        node.note_head(head);
        let counts = self.counts(node, &head);
        let mut is_newer = false;
        self.shown.send_if_modified(|shown| {
            is_newer = head.is_newer_than(shown);
            if is_newer && counts {
                *shown = head;
            }
            is_newer && counts
        });
        counts || !is_newer
    }

    /// Compares what clients were shown with what the nodes have said by now. A head that only one has got to in time is given
    /// up, since no other node could answer any more. Of two nodes the other one must have gone on meanwhile: it may be stuck.
    pub(crate) fn review(&self, now: Instant) {
        let callable = self.callable();
        let Some(common) = common_head(&callable) else {
            return;
        };
        let is_majority = callable.len() > CONFIRMING_NODES;
        let all = self.all();
        for node in all.iter().filter(|node| common.reaches(&node.head())) {
            node.is_doubted.store(false, Ordering::Relaxed);
        }
        let mut witnessed = self.witnessed.lock();
        witnessed.head = is_majority.then_some(common);
        match witnessed.awaited {
            Some(awaited) if !common.reaches(&awaited.head) => {
                if !is_majority && common == awaited.common {
                    let since = now;
                    witnessed.awaited = Some(Awaited { since, ..awaited });
                    return;
                }
                if now.saturating_duration_since(awaited.since) < CONFIRMATION_TIMEOUT {
                    return;
                }
                let head = awaited.head;
                for node in all.iter().filter(|node| node.head().reaches(&head)) {
                    node.is_doubted.store(true, Ordering::Relaxed);
                    tracing::warn!(node = %node.place.name, %head, %common, "ignoring a head that no other node confirms");
                }
                witnessed.awaited = None;
                self.shown.send_replace(common);
            }
            _ => {
                witnessed.awaited = Some(Awaited {
                    head: self.shown(),
                    common,
                    since: now,
                });
            }
        }
    }

    /// Returns the newest head that any client was shown, and those after it as they come.
    pub(crate) fn follow_shown(&self) -> watch::Receiver<HeadMark> {
        self.shown.subscribe()
    }

    /// Whether somebody waits for the next head.
    pub(crate) fn has_followers(&self) -> bool {
        self.shown.receiver_count() > 0
    }

    /// Returns the nodes that can be called, for a read at `seen` or later: those that are there already first, of these
    /// the ready ones, then observers, then the one with the fewest calls.
    ///
    /// `seen` rises only with the answers that clients get. A cut-off observer would therefore keep
    /// all reads, at its last block, if readiness did not count.
    pub(crate) fn for_reads(&self, seen: &HeadMark) -> Vec<Arc<Node>> {
        let mut nodes = self.callable();
        if !nodes.is_empty() {
            let turn = self.turn.fetch_add(1, Ordering::Relaxed) % nodes.len();
            nodes.rotate_left(turn);
        }
        nodes.sort_by_cached_key(|node| {
            let is_behind = !node.head().reaches(seen);
            let calls = node.calls.load(Ordering::Relaxed);
            (is_behind, !node.is_ready(), !node.place.is_observer, calls)
        });
        nodes
    }

    /// As [`Self::for_reads`], those with the whole pool and the whole chain first: nobody looks for gaps within the answer to a
    /// batch. The head counts last: a ready node is hardly behind, and waits for `seen` before it answers.
    pub(crate) fn for_batches(&self, seen: &HeadMark) -> Vec<Arc<Node>> {
        let mut nodes = self.for_reads(seen);
        nodes.sort_by_cached_key(|node| {
            let lacks_history = self.lacks_history(node);
            (!node.is_ready(), !node.holds_all(), lacks_history)
        });
        nodes
    }

    /// As [`Self::for_batches`], those with the oldest block first: the others answer with a shorter history.
    pub(crate) fn for_histories(&self, seen: &HeadMark) -> Vec<Arc<Node>> {
        let mut nodes = self.for_reads(seen);
        nodes.sort_by_cached_key(|node| (!node.is_ready(), node.oldest()));
        nodes
    }

    /// As [`Self::for_reads`], ready ones first: the others may not have synced their pool.
    pub(crate) fn for_pool(&self, seen: &HeadMark) -> Vec<Arc<Node>> {
        let mut nodes = self.for_reads(seen);
        nodes.sort_by_cached_key(|node| !node.is_ready());
        nodes
    }

    /// Returns the nodes that can be called, for what concerns the pending transactions of an account: the same one first
    /// while it is ready, at every gateway (rendezvous hashing, Thaler and Ravishankar 1998).
    pub(crate) fn for_account(&self, account: &Address) -> Vec<Arc<Node>> {
        let mut nodes = self.callable();
        nodes.sort_by_cached_key(|node| {
            let mut hasher = DefaultHasher::new();
            (account, &node.place.name).hash(&mut hasher);
            (!node.is_ready(), node.place.is_observer, hasher.finish())
        });
        nodes
    }

    /// Returns the nodes in an order that is stable for one follower: observers first, which spares the validators.
    pub(crate) fn for_follower(&self, follower: &impl Hash) -> Vec<Arc<Node>> {
        let mut nodes = self.callable();
        nodes.sort_by_cached_key(|node| {
            let mut hasher = DefaultHasher::new();
            (follower, &node.place.name).hash(&mut hasher);
            (
                !node.is_ready(),
                !node.holds_all(),
                !node.place.is_observer,
                hasher.finish(),
            )
        });
        nodes
    }

    /// Returns how many nodes can be called.
    pub(crate) fn count(&self) -> usize {
        self.callable().len()
    }

    /// Returns the nodes that can be called.
    pub(crate) fn callable(&self) -> Vec<Arc<Node>> {
        let all = self.all();
        let callable = all.iter().filter(|node| node.address.borrow().is_some());
        callable.cloned().collect()
    }

    /// Waits until a node can be called again, at most this long.
    pub(crate) async fn wait_for_one(&self, limit: Duration) {
        let mut returned = self.returned.subscribe();
        if self.callable().is_empty() {
            // Whether one returned is seen by the caller, who asks for the list.
            let _ = timeout(limit, returned.changed()).await;
        }
    }
}

/// Sorts nodes that are to be asked for an old block: those with the oldest one first, but those behind `seen` last.
pub(crate) fn sort_by_oldest(nodes: &mut [Arc<Node>], seen: &HeadMark) {
    nodes.sort_by_cached_key(|node| (!node.head().reaches(seen), node.oldest()));
}

/// Returns the newest head that enough of these nodes have; `None` without nodes.
fn common_head(nodes: &[Arc<Node>]) -> Option<HeadMark> {
    let heads: Vec<HeadMark> = nodes.iter().map(|node| *node.head()).collect();
    let enough = heads.len().min(CONFIRMING_NODES);
    let is_common = |head: &HeadMark| {
        let there = heads.iter().filter(|other| other.reaches(head));
        there.take(enough).count() == enough
    };
    let common = heads.iter().copied().filter(is_common);
    common.reduce(|newest, head| if head.reaches(&newest) { head } else { newest })
}

#[cfg(test)]
mod tests {
    use axolotl_common::Epoch;

    use super::*;

    fn place(name: &str, is_observer: bool) -> NodeEndpoints {
        NodeEndpoints {
            name: name.to_owned(),
            urls: vec![format!("http://{name}")],
            peer_id: None,
            is_observer,
        }
    }

    fn head(height: u64) -> HeadMark {
        HeadMark::new(&axolotl_common::Hash([1; 32]), Epoch(0), Height(height))
    }

    fn four() -> Nodes {
        let nodes = Nodes::default();
        let names = ["node1", "node2", "node3", "node4"];
        nodes.follow(names.into_iter().map(|name| place(name, name == "node3")));
        for node in nodes.all().iter() {
            nodes.found(node, &node.place.urls[0], head(7));
        }
        nodes
    }

    fn names(nodes: &[Arc<Node>]) -> Vec<&str> {
        nodes.iter().map(|node| node.place.name.as_str()).collect()
    }

    #[test]
    fn reads_go_where_the_head_is_and_to_observers_first() {
        let nodes = four();
        assert_eq!(names(&nodes.for_reads(&head(7)))[0], "node3");
        let all = nodes.all();
        all[1].note_head(head(8));
        let order = nodes.for_reads(&head(8));
        assert_eq!(names(&order)[..2], ["node2", "node3"]);
        // Among equals the one with the fewest calls.
        let _calls = [
            all[0].begin_call(),
            all[3].begin_call(),
            all[0].begin_call(),
        ];
        assert_eq!(names(&nodes.for_reads(&head(8)))[2..], ["node4", "node1"]);
        all[1].set_address(None);
        assert_eq!(nodes.for_reads(&head(8)).len(), 3);
    }

    #[test]
    fn a_cut_off_observer_gets_reads_last() {
        let nodes = four();
        for node in nodes.all().iter() {
            node.set_ready(!node.place.is_observer);
        }

        assert_eq!(names(&nodes.for_reads(&head(7)))[3], "node3");
    }

    #[test]
    fn a_ready_node_is_not_current_while_no_other_confirms_its_head() {
        let nodes = four();
        let all = nodes.all();
        let begun = Instant::now();
        assert!(!nodes.has_current());

        all[0].set_ready(true);
        nodes.show(&all[0], head(50));
        nodes.review(begun);
        assert!(nodes.has_current(), "others may still get there");

        nodes.review(begun + CONFIRMATION_TIMEOUT);
        assert!(!nodes.has_current(), "clients are back at block 7");

        all[1].note_head(head(50));
        nodes.review(begun + CONFIRMATION_TIMEOUT);
        assert!(nodes.has_current());

        all[0].note_head(head(50 + MAX_LAG + 1));
        assert!(!nodes.has_current(), "too far ahead");
    }

    #[test]
    fn old_blocks_are_looked_up_where_most_of_the_chain_is() {
        let nodes = four();
        let all = nodes.all();
        for (node, oldest) in all.iter().zip([900, 1, 500, 0]) {
            node.set_oldest(Height(oldest), Origin::ZERO);
        }
        for _ in 0..4 {
            let order = nodes.for_batches(&head(7));
            assert!(order[0].holds_all() && order[1].holds_all());
            assert_eq!(names(&order)[2..], ["node3", "node1"], "an observer first");
        }
        let mut order = nodes.for_reads(&head(7));
        sort_by_oldest(&mut order, &head(7));
        assert_eq!(names(&order), ["node4", "node2", "node3", "node1"]);
        all[0].note_head(head(8));
        sort_by_oldest(&mut order, &head(8));
        assert_eq!(names(&order), ["node1", "node4", "node2", "node3"]);
        // A successor that has shown the newest head still comes after the nodes with the whole answer.
        assert_eq!(
            names(&nodes.for_histories(&head(8))),
            ["node4", "node2", "node3", "node1"]
        );
        assert!(nodes.for_batches(&head(8))[0].holds_all());
        all[1].set_ready(true);
        assert_eq!(names(&nodes.for_pool(&head(8)))[0], "node2");
    }

    #[test]
    fn a_head_that_only_one_node_shows_does_not_keep_the_others_from_answering() {
        let nodes = four();
        let all = nodes.all();
        let begun = Instant::now();
        let after = |seconds| begun + Duration::from_secs(seconds);
        nodes.review(begun);
        assert!(!nodes.show(&all[0], head(7 + MAX_LAG + 1)));
        assert_eq!(nodes.shown(), HeadMark::default(), "too far ahead");

        let false_epoch = HeadMark::new(&axolotl_common::Hash([1; 32]), Epoch(u64::MAX), Height(8));
        assert!(!nodes.show(&all[0], false_epoch));
        assert_eq!(
            nodes.shown(),
            HeadMark::default(),
            "no other node has this epoch"
        );

        let lie = head(50);
        nodes.show(&all[1], head(8));
        nodes.show(&all[0], lie);
        assert_eq!(nodes.shown(), lie);
        nodes.review(after(1));
        nodes.review(after(3));
        assert_eq!(nodes.shown(), lie, "others may still get there");
        nodes.review(after(4));
        assert_eq!(nodes.shown(), head(8));
        assert!(!nodes.show(&all[0], lie));
        assert!(nodes.show(&all[0], head(8)), "it is no newer");
        nodes.show(&all[2], head(9));
        assert_eq!(nodes.shown(), head(9), "the liar does not count any more");

        // A node that was only the first one counts again when others are there.
        let epoch = HeadMark::new(&axolotl_common::Hash([1; 32]), Epoch(1), Height(9));
        all[1].is_doubted.store(true, Ordering::Relaxed);
        all[1].note_head(epoch);
        all[2].note_head(epoch);
        nodes.review(after(5));
        nodes.show(&all[1], epoch);
        assert_eq!(nodes.shown(), epoch);
    }

    #[test]
    fn of_two_nodes_the_one_that_is_stuck_does_not_take_the_head_back() {
        let nodes = four();
        nodes.follow([place("node1", false), place("node2", false)].into_iter());
        let (all, begun) = (nodes.all(), Instant::now());
        nodes.show(&all[0], head(500));
        for seconds in [0, 10, 20] {
            nodes.review(begun + Duration::from_secs(seconds));
            assert_eq!(nodes.shown(), head(500));
        }
        all[1].note_head(head(8));
        nodes.review(begun + Duration::from_secs(21));
        assert_eq!(nodes.shown(), head(500), "it may catch up now");
        nodes.review(begun + Duration::from_secs(23));
        assert_eq!(nodes.shown(), head(8), "it goes on, and does not get there");
    }

    #[test]
    fn an_account_stays_with_its_node() {
        let nodes = four();
        let accounts: Vec<Address> = (0..200).map(Address::repeat_byte).collect();
        let first = |account: &Address| nodes.for_account(account)[0].place.name.clone();
        let before: Vec<String> = accounts.iter().map(first).collect();
        assert!(!before.contains(&"node3".to_owned()), "observers come last");
        for name in ["node1", "node2", "node4"] {
            assert!(before.iter().any(|first| first == name), "{name} has none");
        }
        nodes.all()[1].set_address(None);
        for (account, before) in accounts.iter().zip(&before) {
            let moved = first(account) != *before;
            assert_eq!(moved, before == "node2", "{account}: {before}");
        }
        // The others can be called, and have just started.
        nodes.all()[3].set_ready(true);
        assert!(accounts.iter().all(|account| first(account) == "node4"));
    }

    #[test]
    fn a_new_list_keeps_what_is_known() {
        let nodes = four();
        let (first, last) = (nodes.all()[0].clone(), nodes.all()[3].clone());
        let gone = nodes.follow([place("node1", false), place("node5", false)].into_iter());
        assert!(Arc::ptr_eq(&first, &nodes.all()[0]));
        assert!(gone.len() == 3 && Arc::ptr_eq(&last, &gone[2]));
        assert_eq!(names(&nodes.for_reads(&head(7))), ["node1"]);
    }
}
