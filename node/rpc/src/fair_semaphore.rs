//! Places for work that waits for a processor: each address in turn, so that a client with a thousand calls waits
//! behind itself, and others do not wait behind it.

use std::{
    collections::{BTreeMap, VecDeque},
    net::IpAddr,
    ops::Bound::{Excluded, Unbounded},
    sync::Arc,
};

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The address of a client; `None` where the caller is no client.
pub(super) type Client = Option<IpAddr>;

/// A fixed number of places.
#[derive(Debug)]
pub(super) struct FairSemaphore(Mutex<Waiting>);

/// Calls that wait. There are never more than open connections, each of which has one call at a time.
#[derive(Debug)]
struct Waiting {
    free: usize,
    calls: BTreeMap<Client, VecDeque<oneshot::Sender<FairPermit>>>,
    /// Whose call got the last place that was passed on.
    last: Client,
}

impl Waiting {
    /// Takes the next call: the oldest one of the address after the last.
    fn next(&mut self) -> Option<oneshot::Sender<FairPermit>> {
        let later = self.calls.range((Excluded(self.last), Unbounded)).next();
        let (client, _) = later.or_else(|| self.calls.iter().next())?;
        let client = *client;
        self.last = client;
        let calls = self.calls.get_mut(&client)?;
        let next = calls.pop_front();
        if calls.is_empty() {
            self.calls.remove(&client);
        }
        next
    }
}

impl FairSemaphore {
    /// Returns so many places.
    pub(super) fn new(free: usize) -> Arc<Self> {
        Arc::new(Self(Mutex::new(Waiting {
            free,
            calls: BTreeMap::new(),
            last: None,
        })))
    }

    /// Waits for a place.
    pub(super) async fn take(self: &Arc<Self>, client: Client) -> FairPermit {
        let given = {
            let mut waiting = self.0.lock();
            if waiting.free > 0 {
                waiting.free -= 1;
                waiting.last = client;
                return FairPermit(Some(Arc::clone(self)));
            }
            let (sender, given) = oneshot::channel();
            waiting.calls.entry(client).or_default().push_back(sender);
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
                let next = waiting.next();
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
        let (places, client) = (Arc::clone(places), Some([10, 0, 0, number].into()));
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

    #[test]
    fn each_address_has_its_turn() {
        let places = FairSemaphore::new(1);
        let (_, mut held) = call(&places, 1);
        assert!(held.is_some());
        let mut calls: Vec<(u8, Call)> = [1, 1, 1, 2, 3, 2]
            .map(|number| (number, call(&places, number).0))
            .into();
        let mut order = Vec::new();
        while !calls.is_empty() {
            drop(held.take());
            let mut ready = calls.iter_mut().enumerate();
            let ready = ready.find_map(|(at, (_, call))| Some((at, place(call)?)));
            let (at, place) = ready.expect("a free place, and nobody has it");
            held = Some(place);
            order.push(calls.remove(at).0);
        }
        assert_eq!(order, [2, 3, 1, 2, 1, 1]);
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
