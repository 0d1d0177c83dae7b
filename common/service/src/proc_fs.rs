//! Processes of this machine, as Linux shows them in `/proc` (proc(5)).

use std::time::Duration;

use procfs::process::{Process, Stat};

fn process(pid: u32) -> Option<Process> {
    Process::new(i32::try_from(pid).ok()?).ok()
}

/// Returns the state of a running process, or `None` if it has exited, even if it is a zombie.
///
/// The pid and `starttime` together identify one process uniquely.
pub fn running(pid: u32) -> Option<Stat> {
    let stat = process(pid)?.stat().ok()?;
    let is_zombie_or_dead = matches!(stat.state, 'Z' | 'X' | 'x');
    (!is_zombie_or_dead).then_some(stat)
}

/// Returns the resident memory of a process, in bytes.
pub fn resident_bytes(pid: u32) -> Option<u64> {
    Some(process(pid)?.statm().ok()?.resident * procfs::page_size())
}

/// Returns the CPU time that a process has used.
pub fn cpu_time(pid: u32) -> Option<Duration> {
    let stat = process(pid)?.stat().ok()?;
    let ticks = stat.utime.saturating_add(stat.stime);
    let ms = ticks.saturating_mul(1_000) / procfs::ticks_per_second();
    Some(Duration::from_millis(ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_time_and_memory_are_read_for_a_running_process_but_not_for_an_unknown_pid() {
        let own = std::process::id();
        assert!(running(own).unwrap().starttime > 0);
        assert!(resident_bytes(own).unwrap() > 100_000);
        assert!(running(u32::MAX).is_none());
        assert_eq!(resident_bytes(u32::MAX), None);
    }

    #[test]
    fn a_zombie_process_does_not_count_as_running() {
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(20);
        // The child has not been reaped, so its entry stays in `/proc` after it exits.
        while running(child.id()).is_some() {
            assert!(std::time::Instant::now() < deadline, "`true` still runs");
            std::thread::yield_now();
        }
        assert!(process(child.id()).is_some());
        child.wait().unwrap();
    }
}
