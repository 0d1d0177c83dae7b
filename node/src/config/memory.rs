//! The default memory budget of a node.

use std::{fs, path::Path};

/// The budget if neither a setting nor a cgroup limit gives one. It equals the limit of a container
/// in the Compose file.
const DEFAULT_BUDGET_BYTES: u64 = 512 << 20;

/// Returns the memory limit of this process's container or service, or the default.
pub(super) fn default_budget() -> u64 {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    cgroup_limit(Path::new("/sys/fs/cgroup"), &groups).unwrap_or(DEFAULT_BUDGET_BYTES)
}

/// Returns the lowest memory limit of a process's control groups and their ancestors, in version 1
/// or 2 of cgroups(7). `groups` is the content of `/proc/self/cgroup`. The root is read too,
/// because a container may see its own group there, whatever the group's path is.
fn cgroup_limit(root: &Path, groups: &str) -> Option<u64> {
    let limit_of = |line: &str| {
        // Each line has the form `ID:CONTROLLERS:/GROUP`. In version 2, CONTROLLERS is empty.
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let (mount, file) = match controllers {
            "" => (root.to_owned(), "memory.max"),
            "memory" => (root.join("memory"), "memory.limit_in_bytes"),
            _ => return None,
        };

        let read = |group| fs::read_to_string(mount.join(group).join(file)).ok();
        Path::new(group)
            .ancestors()
            .filter_map(read)
            .filter_map(|text| text.trim().parse::<u64>().ok())
            .min()
    };

    // For no limit, version 2 writes `max` and version 1 a number near 2^63.
    groups
        .lines()
        .filter_map(limit_of)
        .min()
        .filter(|limit| *limit < 1 << 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_limit_is_the_lowest_of_the_cgroup_and_its_ancestors() {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("pod/memory.max", "1000\n"),
            ("pod/node/memory.max", "max\n"),
            ("pod/small/memory.max", "500\n"),
            ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("memory/docker/memory.limit_in_bytes", "700\n"),
        ] {
            let file = root.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        let limit = |groups| cgroup_limit(root.path(), groups);
        assert_eq!(limit("0::/pod/node\n"), Some(1_000));
        assert_eq!(limit("0::/pod/small\n"), Some(500));
        assert_eq!(
            limit("5:cpu:/pod\n4:memory:/docker/ab12\n0::/\n"),
            Some(700)
        );
        assert_eq!(limit("4:memory:/\n0::/\n"), None);
        fs::write(root.path().join("memory.max"), "300").unwrap();
        assert_eq!(limit("0::/\n"), Some(300));
    }
}
