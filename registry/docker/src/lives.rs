//! Derives from the engine's events how a container ended. The container's state is not enough,
//! because it shows exit code 137 for every kill, deliberate or not.
//!
//! | events | means |
//! |---|---|
//! | `die` alone, exit code 0 | orderly exit of its own accord: [`InstanceExit::Clean`] |
//! | `die` alone | crash |
//! | `kill` (a signal that ends a node), `die` | `docker kill` by somebody: [`InstanceExit::Clean`] |
//! | `kill` 15, \[`kill` 9\], `die`, `stop` | `docker stop` by somebody: [`InstanceExit::Clean`] |
//! | the same, `start` | `docker restart` |
//! | `destroy` | removed, unless the registry is recreating the container |

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};

use axolotl_registry_core::instance::{CrashCause, InstanceExit};
use axolotl_registry_runtime::crash_of;

/// The maximum number of containers in each set or map. At the limit, the lowest id is forgotten.
const MAX_REMEMBERED: usize = 4_096;
/// An exit within this time after a signal counts as caused by it. `docker stop` waits 10 s.
const SIGNAL_ATTRIBUTION_WINDOW: Duration = Duration::from_secs(30);
/// The signals that end a node: SIGINT, SIGQUIT, SIGABRT, SIGKILL, SIGUSR1, SIGUSR2 and SIGTERM.
const TERMINATING_SIGNALS: [&str; 7] = ["2", "3", "6", "9", "10", "12", "15"];

/// Events that are subscribed to.
pub(super) const SUBSCRIBED_ACTIONS: [&str; 6] = ["start", "kill", "oom", "die", "stop", "destroy"];

/// Meaning of an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ContainerLifecycleEvent {
    Started,
    Signalled,
    Ended(InstanceExit),
    Removed,
}

/// State of containers, derived from events in their order.
#[derive(Debug, Default)]
pub(super) struct ContainerExitTracker {
    /// When a signal that ends a node was sent, in nanoseconds since 1970.
    stop_signal_sent_at_ns: BTreeMap<String, i64>,
    out_of_memory_ids: BTreeSet<String>,
    /// Containers that the registry kills, and whose exit must count as a crash.
    expected_crash_ids: BTreeSet<String>,
    /// Containers that the registry removes in order to recreate them.
    ids_being_recreated: BTreeSet<String>,
    exits_by_container_id: BTreeMap<String, InstanceExit>,
}

impl ContainerExitTracker {
    /// Returns how a container that does not run ended, if its end was observed.
    pub(super) fn exit_of(&self, id: &str) -> Option<&InstanceExit> {
        self.exits_by_container_id.get(id)
    }

    /// Lets the next end of a container count as a crash, although it is killed.
    pub(super) fn expect_crash(&mut self, id: &str) {
        remember(&mut self.expected_crash_ids, id);
    }

    /// Suppresses the report of a container's removal. Unlike the other marks, this one outlasts a
    /// `start`, whose event may be late.
    pub(super) fn supersede(&mut self, id: &str) {
        remember(&mut self.ids_being_recreated, id);
    }

    /// Handles an event of a container.
    pub(super) fn on_event(
        &mut self,
        id: &str,
        action: &str,
        attributes: &HashMap<String, String>,
        time_ns: i64,
    ) -> Option<ContainerLifecycleEvent> {
        let attribute = |name: &str| attributes.get(name).map(String::as_str);
        match action {
            "start" => {
                self.forget(id);
                Some(ContainerLifecycleEvent::Started)
            }
            "kill" => {
                if attribute("signal").is_some_and(|signal| !TERMINATING_SIGNALS.contains(&signal))
                {
                    return None;
                }
                make_room(&mut self.stop_signal_sent_at_ns, id);
                self.stop_signal_sent_at_ns.insert(id.to_owned(), time_ns);
                Some(ContainerLifecycleEvent::Signalled)
            }
            "oom" => {
                remember(&mut self.out_of_memory_ids, id);
                None
            }
            "die" => {
                let window_ns = SIGNAL_ATTRIBUTION_WINDOW.as_nanos() as i64;
                let was_signalled = self
                    .stop_signal_sent_at_ns
                    .remove(id)
                    .is_some_and(|signalled_at| time_ns.saturating_sub(signalled_at) <= window_ns);
                let is_deliberate = was_signalled && !self.expected_crash_ids.remove(id);

                let exit = match attribute("exitCode") {
                    Some("0") => InstanceExit::Clean,
                    _ if is_deliberate => InstanceExit::Clean,
                    _ if self.out_of_memory_ids.remove(id) => {
                        InstanceExit::Crash(CrashCause::OutOfMemory)
                    }
                    code => InstanceExit::Crash(crash_cause(code)),
                };

                make_room(&mut self.exits_by_container_id, id);
                self.exits_by_container_id
                    .insert(id.to_owned(), exit.clone());
                Some(ContainerLifecycleEvent::Ended(exit))
            }
            "destroy" => {
                self.forget(id);
                (!self.ids_being_recreated.remove(id)).then_some(ContainerLifecycleEvent::Removed)
            }
            _ => None,
        }
    }

    fn forget(&mut self, id: &str) {
        self.stop_signal_sent_at_ns.remove(id);
        self.expected_crash_ids.remove(id);
        self.out_of_memory_ids.remove(id);
        self.exits_by_container_id.remove(id);
    }
}

/// Adds `id` to a bounded set.
fn remember(set: &mut BTreeSet<String>, id: &str) {
    if !set.contains(id) && set.len() >= MAX_REMEMBERED {
        set.pop_first();
    }
    set.insert(id.to_owned());
}

/// Makes room for `id`, unless it is in the map already.
fn make_room<T>(map: &mut BTreeMap<String, T>, id: &str) {
    if !map.contains_key(id) && map.len() >= MAX_REMEMBERED {
        map.pop_first();
    }
}

/// Returns the cause of a crash with this exit code. Docker reports a signal as 128 plus its
/// number.
fn crash_cause(code: Option<&str>) -> CrashCause {
    match code.and_then(|code| code.parse::<u8>().ok()) {
        Some(code @ 129..=192) => CrashCause::Signal {
            signal: i32::from(code) - 128,
        },
        Some(code) => crash_of(code.into()),
        None => CrashCause::ExitStatusUnknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;

    /// What the events of one container tell; each is (seconds, action, signal or exit code).
    fn interpret(events: &[(i64, &str, &str)]) -> Vec<ContainerLifecycleEvent> {
        let mut tracker = ContainerExitTracker::default();
        let interpret = |(at, action, value): &(i64, &str, &str)| {
            let name = if *action == "kill" {
                "signal"
            } else {
                "exitCode"
            };
            let attributes = HashMap::from([(name.to_owned(), (*value).to_owned())]);
            tracker.on_event("c", action, &attributes, at * SECOND)
        };
        events.iter().filter_map(interpret).collect()
    }

    fn signal(signal: i32) -> ContainerLifecycleEvent {
        ContainerLifecycleEvent::Ended(InstanceExit::Crash(CrashCause::Signal { signal }))
    }

    fn exit_code(status: i32) -> ContainerLifecycleEvent {
        ContainerLifecycleEvent::Ended(InstanceExit::Crash(CrashCause::ExitCode { status }))
    }

    #[test]
    fn crash_stop_and_kill_are_distinguished() {
        use ContainerLifecycleEvent::{Ended, Removed, Signalled, Started};
        let clean = Ended(InstanceExit::Clean);
        let cases = [
            (vec![(1, "die", "137")], vec![signal(9)]),
            (vec![(1, "die", "1")], vec![exit_code(1)]),
            (vec![(1, "die", "0")], vec![clean.clone()]),
            (
                vec![(1, "kill", "9"), (1, "die", "137")],
                vec![Signalled, clean.clone()],
            ),
            (
                vec![(1, "kill", "15"), (1, "die", "0"), (1, "stop", "")],
                vec![Signalled, clean.clone()],
            ),
            (
                vec![
                    (1, "kill", "15"),
                    (11, "kill", "9"),
                    (11, "die", "137"),
                    (11, "stop", ""),
                    (12, "start", ""),
                ],
                vec![Signalled, Signalled, clean.clone(), Started],
            ),
            // A signal that a node does not end by explains nothing.
            (vec![(1, "kill", "1"), (2, "die", "139")], vec![signal(11)]),
            // Nor does one of long ago, or of an earlier life.
            (
                vec![(1, "kill", "15"), (60, "die", "1")],
                vec![Signalled, exit_code(1)],
            ),
            (
                vec![
                    (1, "kill", "9"),
                    (1, "die", "137"),
                    (2, "start", ""),
                    (3, "die", "137"),
                ],
                vec![Signalled, clean.clone(), Started, signal(9)],
            ),
            (
                vec![(1, "oom", ""), (1, "die", "137")],
                vec![Ended(InstanceExit::Crash(CrashCause::OutOfMemory))],
            ),
            (
                vec![(1, "kill", "9"), (1, "die", "137"), (1, "destroy", "")],
                vec![Signalled, clean, Removed],
            ),
            (vec![(1, "pause", ""), (2, "unpause", "")], vec![]),
        ];
        for (events, change) in cases {
            assert_eq!(interpret(&events), change, "{events:?}");
        }
    }

    #[test]
    fn a_kill_counts_as_a_crash_only_if_a_crash_is_expected() {
        let mut tracker = ContainerExitTracker::default();
        let attributes = |name: &str, value: &str| HashMap::from([(name.into(), value.into())]);
        for crashes in [true, false] {
            if crashes {
                tracker.expect_crash("a");
            }
            tracker.on_event("a", "kill", &attributes("signal", "9"), 1);
            let seen = tracker.on_event("a", "die", &attributes("exitCode", "137"), 2);
            let expected = match crashes {
                true => InstanceExit::Crash(CrashCause::Signal { signal: 9 }),
                false => InstanceExit::Clean,
            };
            assert_eq!(seen, Some(ContainerLifecycleEvent::Ended(expected)));
            tracker.on_event("a", "start", &HashMap::new(), 3);
        }
    }

    #[test]
    fn the_removal_of_a_superseded_container_is_not_reported() {
        let mut tracker = ContainerExitTracker::default();
        let none = HashMap::new();
        tracker.supersede("old");
        for late in ["start", "die"] {
            assert!(tracker.on_event("old", late, &none, 0).is_some(), "{late}");
        }
        assert_eq!(
            tracker.on_event("new", "destroy", &none, 1),
            Some(ContainerLifecycleEvent::Removed)
        );
        assert_eq!(tracker.on_event("old", "destroy", &none, 1), None);
        assert!(tracker.ids_being_recreated.is_empty() && tracker.exits_by_container_id.is_empty());
    }

    #[test]
    fn a_containers_exit_status_is_remembered_until_its_next_start() {
        let mut tracker = ContainerExitTracker::default();
        let none = HashMap::new();
        let code = HashMap::from([("exitCode".to_owned(), "3".to_owned())]);
        tracker.on_event("c", "die", &code, 0);
        let crash = InstanceExit::Crash(CrashCause::ExitCode { status: 3 });
        assert_eq!(tracker.exit_of("c"), Some(&crash));
        tracker.on_event("c", "start", &none, 1);
        assert_eq!(tracker.exit_of("c"), None);
    }

    #[test]
    fn the_number_of_tracked_containers_is_bounded() {
        let mut tracker = ContainerExitTracker::default();
        let none = HashMap::new();
        for i in 0..2 * MAX_REMEMBERED {
            for action in ["kill", "oom", "die", "kill", "oom"] {
                tracker.on_event(&format!("{i}"), action, &none, 0);
            }
        }
        assert_eq!(tracker.stop_signal_sent_at_ns.len(), MAX_REMEMBERED);
        assert_eq!(tracker.out_of_memory_ids.len(), MAX_REMEMBERED);
        assert_eq!(tracker.exits_by_container_id.len(), MAX_REMEMBERED);
    }
}
