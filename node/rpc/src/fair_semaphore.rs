//! Places for work that waits for a processor: each address in turn, so that a client with a thousand calls waits
//! behind itself, and others do not wait behind it. The clients that an address forwards for
//! take turns within its turn.

use std::{
    collections::{BTreeMap, VecDeque},
    net::IpAddr,
    ops::Bound::{Excluded, Unbounded},
    sync::Arc,
};

use axolotl_shares::ClientPath;
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// A fixed number of places.
#[derive(Debug)]
pub(super) struct FairSemaphore(Mutex<Waiting>);

/// Calls that wait. There are never more than open connections, each of which has one call at a time.
#[derive(Debug)]
struct Waiting {
    free: usize,
    calls: Turns,
}

/// The waiting calls of one address, and of the clients that it forwards for. An entry exists only
/// while it has a call.
#[derive(Debug, Default)]
struct Turns {
    own: VecDeque<oneshot::Sender<FairPermit>>,
    clients: BTreeMap<IpAddr, Turns>,
    /// The client that had the last turn; `None` if the address itself had it.
    last: Option<IpAddr>,
}

impl Turns {
    fn push(&mut self, hops: &[IpAddr], call: oneshot::Sender<FairPermit>) {
        match hops.split_first() {
            Some((client, farther)) => self.clients.entry(*client).or_default().push(farther, call),
            None => self.own.push_back(call),
        }
    }

    /// Takes the next call: that of the client after the last, and an own one after each round.
    fn next(&mut self) -> Option<oneshot::Sender<FairPermit>> {
        let after_last = self.last.map_or(Unbounded, Excluded);
        let later = self.clients.range((after_last, Unbounded)).next();
        if later.is_none() && !self.own.is_empty() {
            self.last = None;
            return self.own.pop_front();
        }

        let (&client, _) = later.or_else(|| self.clients.first_key_value())?;
        self.last = Some(client);

        let turns = self.clients.get_mut(&client)?;
        let call = turns.next();
        if turns.own.is_empty() && turns.clients.is_empty() {
            self.clients.remove(&client);
        }
        call
    }
}

impl FairSemaphore {
    /// Returns so many places.
    pub(super) fn new(free: usize) -> Arc<Self> {
        Arc::new(Self(Mutex::new(Waiting {
            free,
            calls: Turns::default(),
        })))
    }

    /// Waits for a place.
    pub(super) async fn take(self: &Arc<Self>, client: ClientPath) -> FairPermit {
        let given = {
            let mut waiting = self.0.lock();
            if waiting.free > 0 {
                waiting.free -= 1;
                waiting.calls.last = client.address();
                return FairPermit(Some(Arc::clone(self)));
            }
            let (sender, given) = oneshot::channel();
            waiting.calls.push(client.hops(), sender);
            given
        };
        given
            .await
            .expect("a call that waits is kept until it gets a place")
    }

    /// Takes at most so many places that are free. There are none while a call waits.
    pub(super) fn take_free(self: &Arc<Self>, most: usize) -> Vec<FairPermit> {
        let mut waiting = self.0.lock();
        let count = waiting.free.min(most);
        waiting.free -= count;
        (0..count)
            .map(|_| FairPermit(Some(Arc::clone(self))))
            .collect()
    }

    /// Gives a place to the next call that still waits for it.
    fn pass_on(self: Arc<Self>) {
        loop {
            let next = {
                let mut waiting = self.0.lock();
                let next = waiting.calls.next();
                waiting.free += usize::from(next.is_none());
                next
            };
            let Some(next) = next else { return };
            match next.send(FairPermit(Some(Arc::clone(&self)))) {
                Ok(()) => return,
                // Its client is gone.
                Err(mut place) => place.0 = None,
            }
        }
    }
}

/// A place, passed on when it is dropped.
#[derive(Debug)]
pub(super) struct FairPermit(Option<Arc<FairSemaphore>>);

impl Drop for FairPermit {
    fn drop(&mut self) {
        if let Some(places) = self.0.take() {
            places.pass_on();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::Pin,
        task::{Context, Poll, Waker},
    };

    use super::*;

    type Call = Pin<Box<dyn Future<Output = FairPermit>>>;

    /// A call that asked for a place.
    fn call(places: &Arc<FairSemaphore>, number: u8) -> (Call, Option<FairPermit>) {
        call_through(places, &[number])
    }

    fn call_through(places: &Arc<FairSemaphore>, hops: &[u8]) -> (Call, Option<FairPermit>) {
        let places = Arc::clone(places);
        let address = |number: &u8| IpAddr::from([10, 0, 0, *number]);
        let client: ClientPath = hops.iter().map(address).collect();
        let mut call: Call = Box::pin(async move { places.take(client).await });
        let place = place(&mut call);
        (call, place)
    }

    fn place(call: &mut Call) -> Option<FairPermit> {
        match call.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(place) => Some(place),
            Poll::Pending => None,
        }
    }

    /// Queues calls behind one of address 1, and returns the last hop of each in the order served.
    fn order_of(paths: &[&[u8]]) -> Vec<u8> {
        let places = FairSemaphore::new(1);
        let (_, mut held) = call(&places, 1);
        assert!(held.is_some());
        let queue = |hops: &&[u8]| (hops[hops.len() - 1], call_through(&places, hops).0);
        let mut calls: Vec<(u8, Call)> = paths.iter().map(queue).collect();

        let mut order = Vec::new();
        while !calls.is_empty() {
            drop(held.take());
            let mut ready = calls.iter_mut().enumerate();
            let ready = ready.find_map(|(at, (_, call))| Some((at, place(call)?)));
            let (at, place) = ready.expect("a free place, and nobody has it");
            held = Some(place);
            order.push(calls.remove(at).0);
        }
        order
    }

    #[test]
    fn each_address_has_its_turn() {
        let order = order_of(&[&[1], &[1], &[1], &[2], &[3], &[2]]);
        assert_eq!(order, [2, 3, 1, 2, 1, 1]);
    }

    #[test]
    fn forwarded_clients_take_turns_within_the_turn_of_their_sender() {
        let order = order_of(&[&[1], &[1, 7], &[1, 7], &[1, 8], &[2], &[2], &[2], &[2]]);
        assert_eq!(order, [2, 7, 2, 8, 2, 1, 2, 7]);
    }

    #[test]
    fn a_client_that_is_gone_leaves_its_place_to_others() {
        let places = FairSemaphore::new(1);
        let (_, held) = call(&places, 1);
        let (gone, _) = call(&places, 2);
        let (mut stays, _) = call(&places, 3);
        drop(gone);
        drop(held);
        let held = place(&mut stays);
        assert!(held.is_some());
        // It got the place, and never learned of it.
        let (gone, _) = call(&places, 2);
        drop(held);
        drop(gone);
        assert!(call(&places, 4).1.is_some());
    }
}
