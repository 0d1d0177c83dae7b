//! Derives from the engine's events how a container ended. Its state does not say: it shows 137 for
//! all that was killed.
//!
//! | events | means |
//! |---|---|
//! | `die` alone, exit code 0 | it ended in order by itself: [`InstanceExit::Clean`] |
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

/// Most containers that are remembered; the first by id is forgotten for a new one.
const MAX_REMEMBERED: usize = 4_096;
/// A signal explains an end for this long: `docker stop` waits 10 s.
const KILL_COUNTS: Duration = Duration::from_secs(30);
/// Signals that end a node: interrupt, quit, abort, kill, user's, terminate.
const ENDING: [&str; 7] = ["2", "3", "6", "9", "10", "12", "15"];

/// Events that are subscribed to.
pub(super) const ACTIONS: [&str; 6] = ["start", "kill", "oom", "die", "stop", "destroy"];

/// Meaning of an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Seen {
    Started,
    Signalled,
    Ended(InstanceExit),
    Removed,
}

/// State of containers, derived from events in their order.
#[derive(Debug, Default)]
pub(super) struct Lives {
    /// When a signal that ends a node was sent, in nanoseconds since 1970.
    killed: BTreeMap<String, i64>,
    out_of_memory: BTreeSet<String>,
    /// Containers that are killed so that it counts as a crash.
    crashing: BTreeSet<String>,
    /// Containers that the registry removes in order to recreate them.
    superseded: BTreeSet<String>,
    ends: BTreeMap<String, InstanceExit>,
}

impl Lives {
    /// Returns how a container that does not run ended, if its end was observed.
    pub(super) fn end(&self, id: &str) -> Option<&InstanceExit> {
        self.ends.get(id)
    }

    /// Lets the next end of a container count as a crash, although it is killed.
    pub(super) fn expect_crash(&mut self, id: &str) {
        remember(&mut self.crashing, id);
    }

    /// Suppresses the report of a container's removal. Unlike the other marks, this one outlasts a `start`, whose event may be late.
    pub(super) fn supersede(&mut self, id: &str) {
        remember(&mut self.superseded, id);
    }

    /// Handles an event of a container.
    pub(super) fn take(
        &mut self,
        id: &str,
        action: &str,
        attributes: &HashMap<String, String>,
        at: i64,
    ) -> Option<Seen> {
        let attribute = |name: &str| attributes.get(name).map(String::as_str);
        match action {
            "start" => {
                self.forget(id);
                Some(Seen::Started)
            }
            "kill" => {
                if attribute("signal").is_some_and(|signal| !ENDING.contains(&signal)) {
                    return None;
                }
                bound(&mut self.killed, id);
                self.killed.insert(id.to_owned(), at);
                Some(Seen::Signalled)
            }
            "oom" => {
                remember(&mut self.out_of_memory, id);
                None
            }
            "die" => {
                let recent = KILL_COUNTS.as_nanos() as i64;
                let killed = self.killed.remove(id);
                let deliberate = killed.is_some_and(|then| at.saturating_sub(then) <= recent)
                    && !self.crashing.remove(id);
                let exit = match attribute("exitCode") {
                    Some("0") => InstanceExit::Clean,
                    _ if deliberate => InstanceExit::Clean,
                    _ if self.out_of_memory.remove(id) => {
                        InstanceExit::Crash(CrashCause::OutOfMemory)
                    }
                    code => InstanceExit::Crash(describe(code)),
                };
                bound(&mut self.ends, id);
                self.ends.insert(id.to_owned(), exit.clone());
                Some(Seen::Ended(exit))
            }
            "destroy" => {
                self.forget(id);
                (!self.superseded.remove(id)).then_some(Seen::Removed)
            }
            _ => None,
        }
    }

    fn forget(&mut self, id: &str) {
        self.killed.remove(id);
        self.crashing.remove(id);
        self.out_of_memory.remove(id);
        self.ends.remove(id);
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
fn bound<T>(map: &mut BTreeMap<String, T>, id: &str) {
    if !map.contains_key(id) && map.len() >= MAX_REMEMBERED {
        map.pop_first();
    }
}

fn describe(code: Option<&str>) -> CrashCause {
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
    fn tell(events: &[(i64, &str, &str)]) -> Vec<Seen> {
        let mut lives = Lives::default();
        let tell = |(at, action, value): &(i64, &str, &str)| {
            let name = if *action == "kill" {
                "signal"
            } else {
                "exitCode"
            };
            let attributes = HashMap::from([(name.to_owned(), (*value).to_owned())]);
            lives.take("c", action, &attributes, at * SECOND)
        };
        events.iter().filter_map(tell).collect()
    }

    fn signal(signal: i32) -> Seen {
        Seen::Ended(InstanceExit::Crash(CrashCause::Signal { signal }))
    }

    fn exit_code(status: i32) -> Seen {
        Seen::Ended(InstanceExit::Crash(CrashCause::ExitCode { status }))
    }

    #[test]
    fn crash_stop_and_kill_are_distinguished() {
        use Seen::{Ended, Removed, Signalled, Started};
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
            assert_eq!(tell(&events), change, "{events:?}");
        }
    }

    #[test]
    fn a_container_that_is_killed_to_see_the_network_heal_has_crashed() {
        let mut lives = Lives::default();
        let attributes = |name: &str, value: &str| HashMap::from([(name.into(), value.into())]);
        for crashes in [true, false] {
            if crashes {
                lives.expect_crash("a");
            }
            lives.take("a", "kill", &attributes("signal", "9"), 1);
            let seen = lives.take("a", "die", &attributes("exitCode", "137"), 2);
            let expected = match crashes {
                true => InstanceExit::Crash(CrashCause::Signal { signal: 9 }),
                false => InstanceExit::Clean,
            };
            assert_eq!(seen, Some(Seen::Ended(expected)));
            lives.take("a", "start", &HashMap::new(), 3);
        }
    }

    #[test]
    fn the_removal_of_a_superseded_container_is_not_reported() {
        let mut lives = Lives::default();
        let none = HashMap::new();
        lives.supersede("old");
        for late in ["start", "die"] {
            assert!(lives.take("old", late, &none, 0).is_some(), "{late}");
        }
        assert_eq!(lives.take("new", "destroy", &none, 1), Some(Seen::Removed));
        assert_eq!(lives.take("old", "destroy", &none, 1), None);
        assert!(lives.superseded.is_empty() && lives.ends.is_empty());
    }

    #[test]
    fn an_end_is_remembered_until_the_next_start() {
        let mut lives = Lives::default();
        let none = HashMap::new();
        let code = HashMap::from([("exitCode".to_owned(), "3".to_owned())]);
        lives.take("c", "die", &code, 0);
        let crash = InstanceExit::Crash(CrashCause::ExitCode { status: 3 });
        assert_eq!(lives.end("c"), Some(&crash));
        lives.take("c", "start", &none, 1);
        assert_eq!(lives.end("c"), None);
    }

    #[test]
    fn what_is_remembered_is_bounded() {
        let mut lives = Lives::default();
        let none = HashMap::new();
        for i in 0..2 * MAX_REMEMBERED {
            for action in ["kill", "oom", "die", "kill", "oom"] {
                lives.take(&format!("{i}"), action, &none, 0);
            }
        }
        assert_eq!(lives.killed.len(), MAX_REMEMBERED);
        assert_eq!(lives.out_of_memory.len(), MAX_REMEMBERED);
        assert_eq!(lives.ends.len(), MAX_REMEMBERED);
    }
}
