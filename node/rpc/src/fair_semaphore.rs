//! A semaphore that serves waiting calls round-robin by client address.
//!
//! A client with a thousand calls therefore waits behind its own calls, and does not hold up other
//! clients. If an address forwards calls for several clients, as a gateway does, those clients
//! share the turns of that address, again round-robin.

use std::{
    collections::{BTreeMap, VecDeque},
    net::IpAddr,
    ops::Bound::{Excluded, Unbounded},
    sync::Arc,
};

use axolotl_shares::ClientPath;
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// A fixed number of permits, handed out to each client address in turn.
#[derive(Debug)]
pub(super) struct FairSemaphore(Mutex<SemaphoreState>);

#[derive(Debug)]
struct SemaphoreState {
    free_permits: usize,
    /// Bounded by the number of open connections, because each has one call at a time.
    waiting_calls: RoundRobinQueue,
}

/// The waiting calls of one address, and of the clients that it forwards for.
#[derive(Debug, Default)]
struct RoundRobinQueue {
    own_calls: VecDeque<oneshot::Sender<FairPermit>>,
    /// A client has an entry only while it has a waiting call.
    client_queues: BTreeMap<IpAddr, RoundRobinQueue>,
    /// `None` if the address itself had the last turn.
    last_served_client: Option<IpAddr>,
}

impl RoundRobinQueue {
    fn push(&mut self, hops: &[IpAddr], call: oneshot::Sender<FairPermit>) {
        match hops.split_first() {
            Some((client, remaining_hops)) => {
                let queue = self.client_queues.entry(*client).or_default();
                queue.push(remaining_hops, call);
            }
            None => self.own_calls.push_back(call),
        }
    }

    /// Removes the call whose turn it is. Clients are served in the order of their addresses, and
    /// each pass over them is followed by one of the address's own calls.
    fn pop(&mut self) -> Option<oneshot::Sender<FairPermit>> {
        let after_last = self.last_served_client.map_or(Unbounded, Excluded);
        let next_in_pass = self.client_queues.range((after_last, Unbounded)).next();
        if next_in_pass.is_none() && !self.own_calls.is_empty() {
            self.last_served_client = None;
            return self.own_calls.pop_front();
        }

        let (&client, _) = next_in_pass.or_else(|| self.client_queues.first_key_value())?;
        self.last_served_client = Some(client);

        let queue = self.client_queues.get_mut(&client)?;
        let call = queue.pop();
        if queue.own_calls.is_empty() && queue.client_queues.is_empty() {
            self.client_queues.remove(&client);
        }
        call
    }
}

impl FairSemaphore {
    /// Creates a semaphore with the given number of permits.
    pub(super) fn new(permits: usize) -> Arc<Self> {
        Arc::new(Self(Mutex::new(SemaphoreState {
            free_permits: permits,
            waiting_calls: RoundRobinQueue::default(),
        })))
    }

    /// Waits for a permit.
    pub(super) async fn acquire(self: &Arc<Self>, client: ClientPath) -> FairPermit {
        let receiver = {
            let mut state = self.0.lock();
            if state.free_permits > 0 {
                state.free_permits -= 1;
                state.waiting_calls.last_served_client = client.address();
                return FairPermit(Some(Arc::clone(self)));
            }

            let (sender, receiver) = oneshot::channel();
            state.waiting_calls.push(client.hops(), sender);
            receiver
        };

        receiver
            .await
            .expect("a call that waits is kept until it gets a place")
    }

    /// Takes up to `max_permits` free permits without waiting. No permit is free while a call
    /// waits, so this overtakes nobody.
    pub(super) fn take_free(self: &Arc<Self>, max_permits: usize) -> Vec<FairPermit> {
        let mut state = self.0.lock();
        let count = state.free_permits.min(max_permits);
        state.free_permits -= count;

        (0..count)
            .map(|_| FairPermit(Some(Arc::clone(self))))
            .collect()
    }

    /// Hands a released permit to the next call that still waits, or frees it if there is none.
    fn release_permit(self: Arc<Self>) {
        loop {
            let next_call = {
                let mut state = self.0.lock();
                let Some(call) = state.waiting_calls.pop() else {
                    state.free_permits += 1;
                    return;
                };
                call
            };

            match next_call.send(FairPermit(Some(Arc::clone(&self)))) {
                Ok(()) => return,
                // The call's client is gone. Empty the returned permit, so that dropping it does
                // not release it a second time, and try the next call.
                Err(mut permit) => permit.0 = None,
            }
        }
    }
}

/// A permit of a [`FairSemaphore`], which is released when it is dropped.
#[derive(Debug)]
pub(super) struct FairPermit(Option<Arc<FairSemaphore>>);

impl Drop for FairPermit {
    fn drop(&mut self) {
        if let Some(semaphore) = self.0.take() {
            semaphore.release_permit();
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
        let mut call: Call = Box::pin(async move { places.acquire(client).await });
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
    fn waiting_client_addresses_get_permits_in_round_robin_order() {
        let order = order_of(&[&[1], &[1], &[1], &[2], &[3], &[2]]);
        assert_eq!(order, [2, 3, 1, 2, 1, 1]);
    }

    #[test]
    fn clients_behind_one_proxy_share_its_round_robin_turn() {
        let order = order_of(&[&[1], &[1, 7], &[1, 7], &[1, 8], &[2], &[2], &[2], &[2]]);
        assert_eq!(order, [2, 7, 2, 8, 2, 1, 2, 7]);
    }

    #[test]
    fn a_cancelled_waiter_passes_its_permit_to_the_next_client() {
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
