//! Follows the engine's events, and reconnects after a restart or a hang.

use std::{
    collections::BTreeSet,
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use axolotl_registry_core::instance::{Instance, InstanceOrigin, ListedInstance, RuntimeChange};
use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use bollard::{models::EventMessage, query_parameters::EventsOptions};
use futures::StreamExt;
use tokio::{
    sync::mpsc,
    time::{Instant, interval_at, sleep},
};

use super::{
    ContainerState, DockerRuntimeState,
    container::{DockerLabels, NETWORK_LABEL, NODE_LABEL},
    engine::EngineError,
    lives::{ContainerLifecycleEvent, SUBSCRIBED_ACTIONS},
};
use axolotl_common::registry_api::RuntimeInfo;

/// The pauses before reconnecting to the engine.
const RECONNECT_BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(100))
    .with_max_delay(Duration::from_secs(5))
    .without_max_times();
/// Delay between subscribing to events and listing all containers: what happened before the engine
/// took the subscription is in the list, what happens after comes as an event.
const RELIST_DELAY: Duration = Duration::from_millis(250);
/// Interval at which the engine is probed, because an engine that hangs closes no connection.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// Timeout of a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// After a reconnection, events are requested from this long before the newest handled event,
/// because events may arrive late.
const REPLAY_OVERLAP_NS: i64 = 5_000_000_000;
/// The maximum number of events that are remembered in order to detect duplicates.
const MAX_RECENT_EVENTS: usize = 4_096;

/// Reports changes until nobody listens.
pub(super) async fn run(inner: Arc<DockerRuntimeState>, changes: mpsc::Sender<RuntimeChange>) {
    let mut watcher = DockerEventWatcher {
        runtime_state: inner,
        changes: changes.clone(),
        first_event_at_ns: 0,
        newest_event_at_ns: 0,
        recent_events: RecentEvents::default(),
        reconnect_backoff: RECONNECT_BACKOFF.build(),
    };

    let follow = async {
        loop {
            let error = watcher.follow().await;
            watcher
                .runtime_state
                .is_event_stream_broken
                .store(true, Ordering::Relaxed);
            let pause = watcher
                .reconnect_backoff
                .next()
                .expect("the back-off has no end");
            tracing::debug!(%error, "retrying the Docker engine in {pause:?}");
            sleep(pause).await;
        }
    };

    tokio::select! {
        () = changes.closed() => {}
        () = follow => {}
    }
}

struct DockerEventWatcher {
    runtime_state: Arc<DockerRuntimeState>,
    changes: mpsc::Sender<RuntimeChange>,
    /// Time of the first event that was handled, in nanoseconds since 1970. Earlier events are
    /// ignored: they may belong to another chain under the same names.
    first_event_at_ns: i64,
    /// Time of the newest event that was handled, or 0 if no past events are to be requested.
    newest_event_at_ns: i64,
    recent_events: RecentEvents,
    reconnect_backoff: ExponentialBackoff,
}

/// The recently handled events, as (time, container id, action). The engine sends them again after
/// a reconnection. A timestamp alone cannot tell which events are new, because the events of
/// containers that exit at the same moment arrive in any order.
#[derive(Debug, Default)]
struct RecentEvents(BTreeSet<(i64, String, String)>);

impl RecentEvents {
    /// Remembers an event, and returns whether it is new.
    fn is_new(&mut self, time_ns: i64, id: &str, action: &str) -> bool {
        let is_new = self.0.insert((time_ns, id.to_owned(), action.to_owned()));

        let newest_ns = self.0.last().map_or(time_ns, |(event_ns, ..)| *event_ns);
        let is_outdated = |(event_ns, ..): &(i64, String, String)| {
            newest_ns.saturating_sub(*event_ns) > 2 * REPLAY_OVERLAP_NS
        };
        while self.0.len() > MAX_RECENT_EVENTS || self.0.first().is_some_and(is_outdated) {
            self.0.pop_first();
        }

        is_new
    }
}

/// Returns the time from which to request events after a reconnection, given the times of the first
/// and the newest event that were handled.
fn missed_since(first_event_ns: i64, newest_event_ns: i64) -> Option<i64> {
    (newest_event_ns > 0).then(|| first_event_ns.max(newest_event_ns - REPLAY_OVERLAP_NS))
}

impl DockerEventWatcher {
    /// Follows one connection until it breaks.
    async fn follow(&mut self) -> EngineError {
        match self.stream_events().await {
            Ok(()) => EngineError::EventsClosed,
            Err(error) => error,
        }
    }

    async fn stream_events(&mut self) -> Result<(), EngineError> {
        self.probe().await?;
        let client = self.runtime_state.engine.client().await?;

        let filters = [
            ("type", vec!["container".to_owned()]),
            (
                "label",
                vec![
                    format!("{NETWORK_LABEL}={}", self.runtime_state.options.network),
                    NODE_LABEL.to_owned(),
                ],
            ),
            ("event", SUBSCRIBED_ACTIONS.map(str::to_owned).into()),
        ];
        let options = EventsOptions {
            // After a short break of the connection the engine still has the missed events.
            since: missed_since(self.first_event_at_ns, self.newest_event_at_ns).map(|since| {
                let seconds = since / 1_000_000_000;
                let nanos = since % 1_000_000_000;
                format!("{seconds}.{nanos:09}")
            }),
            filters: Some(filters.map(|(k, v)| (k.to_owned(), v)).into()),
            ..EventsOptions::default()
        };

        let mut events = pin!(client.events(Some(options)));
        let mut relist_timer = pin!(sleep(RELIST_DELAY));
        let mut has_requested_listing = false;
        let mut probe = interval_at(Instant::now() + PROBE_INTERVAL, PROBE_INTERVAL);
        loop {
            tokio::select! {
                event = events.next() => match event {
                    Some(Ok(event)) => self.on_event(event).await,
                    Some(Err(error)) => {
                        // An event that cannot be read must not be requested again and again.
                        let error = self.runtime_state.engine.explain(error);
                        if matches!(error, EngineError::Strange(_)) {
                            self.newest_event_at_ns = 0;
                        }
                        return Err(error);
                    }
                    None => return Ok(()),
                },
                () = &mut relist_timer, if !has_requested_listing => {
                    has_requested_listing = true;
                    self.reconnect_backoff = RECONNECT_BACKOFF.build();
                    self.runtime_state.is_event_stream_broken.store(false, Ordering::Relaxed);
                    self.report(RuntimeChange::Relist).await;
                }
                _ = probe.tick() => self.probe().await?,
            }
        }
    }

    async fn probe(&self) -> Result<(), EngineError> {
        let engine = &self.runtime_state.engine;
        engine
            .call_within(PROBE_TIMEOUT, |docker| async move { docker.ping().await })
            .await
            .map(drop)
    }

    async fn report(&self, change: RuntimeChange) {
        // Sending fails only when the registry is shutting down.
        let _ = self.changes.send(change).await;
    }

    /// Reports the change that an event of the engine means, unless the event is a duplicate.
    async fn on_event(&mut self, event: EventMessage) {
        let time_ns = event.time_nano.unwrap_or(0);
        let actor = event.actor.unwrap_or_default();
        let attributes = actor.attributes.unwrap_or_default();
        let labels = DockerLabels::new(&attributes, &self.runtime_state.options.registry_store_id);
        let (Some(id), Some(action), Some(node)) = (actor.id, event.action, labels.node()) else {
            return;
        };

        if !self.recent_events.is_new(time_ns, &id, &action) {
            return;
        }
        if self.first_event_at_ns == 0 {
            self.first_event_at_ns = time_ns;
        }
        self.newest_event_at_ns = self.newest_event_at_ns.max(time_ns);

        let seen =
            self.runtime_state
                .exit_tracker
                .lock()
                .on_event(&id, &action, &attributes, time_ns);
        tracing::debug!(%node, action, container = id, change = ?seen, "an event of the engine");

        let change = match seen {
            None => return,
            Some(ContainerLifecycleEvent::Started) => {
                let name = attributes.get("name").cloned().unwrap_or_default();
                let listed = self.on_started(&id).await;
                RuntimeChange::Started(listed.unwrap_or_else(|| ListedInstance {
                    instance: Instance {
                        node,
                        spawn_attempt: labels.generation(),
                        runtime_info: RuntimeInfo::Docker { container: name },
                        runtime_handle: id,
                        public_rpc_url: None,
                        machine: self.runtime_state.options.machine.clone(),
                    },
                    created_by: labels.origin(),
                    exit: None,
                }))
            }
            Some(ContainerLifecycleEvent::Signalled) => RuntimeChange::Signalled {
                node,
                runtime_handle: id,
            },
            Some(ContainerLifecycleEvent::Ended(exit)) => RuntimeChange::Ended {
                node,
                runtime_handle: id,
                exit,
            },
            Some(ContainerLifecycleEvent::Removed) => RuntimeChange::Removed {
                node,
                runtime_handle: id,
            },
        };
        self.report(change).await;
    }

    /// Installs the token in a container that has started, if necessary. Returns the container's
    /// instance with its ports, which events do not contain.
    async fn on_started(&self, id: &str) -> Option<ListedInstance> {
        let containers = self.runtime_state.containers(None).await.ok()?;
        let container = containers.into_iter().find(|c| c.id == id)?;

        // The registry's own containers get their token before they start.
        if container.origin == InstanceOrigin::External {
            self.runtime_state.try_install_token(&container).await;
        }

        // If the container has already exited, return `None`: the caller then reports the start
        // from the event alone, and the exit follows as its own event.
        (container.state == ContainerState::Running).then(|| container.listed_instance(None))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replay_of_missed_docker_events_never_starts_before_the_first_handled_event() {
        assert_eq!(missed_since(0, 0), None);
        let first = 7 * REPLAY_OVERLAP_NS;
        for (last, since) in [(0, first), (1, first), (REPLAY_OVERLAP_NS + 1, first + 1)] {
            assert_eq!(missed_since(first, first + last), Some(since), "{last}");
        }
    }

    #[test]
    fn a_docker_event_is_handled_once_even_if_it_is_repeated_or_out_of_order() {
        let mut recent_events = RecentEvents::default();
        // Three that are stopped at once, the first one reported last; then a break, and all come
        // again.
        let ends = [(20, "b"), (30, "c"), (10, "a")];
        let at = |tick: i64| REPLAY_OVERLAP_NS + tick;
        for new in [true, false] {
            for (tick, id) in ends {
                assert_eq!(recent_events.is_new(at(tick), id, "die"), new, "{id}");
            }
        }
        assert!(recent_events.is_new(at(10), "a", "stop"));
        assert!(recent_events.is_new(at(10) + 3 * REPLAY_OVERLAP_NS, "a", "start"));
        assert_eq!(recent_events.0.len(), 1, "what is long past is forgotten");
    }
}
