use super::*;

fn set(cores: &[usize]) -> CpuSet {
    let mut set = CpuSet::new();
    for core in cores {
        set.set(*core);
    }
    set
}

#[test]
fn nodes_are_spread_over_the_available_cores() {
    let all = set(&[0, 2, 3, 7]);
    let table: [(usize, u64, &[usize]); 6] = [
        (1, 1, &[2]),
        (1, 2, &[3]),
        (1, 4, &[0]),
        (2, 1, &[3, 7]),
        (2, 2, &[0, 2]),
        (9, 1, &[0, 2, 3, 7]),
    ];
    for (cores, number, expected) in table {
        let found = cores_for_node(&all, cores, number);
        assert_eq!(found, set(expected), "{cores} for node{number}");
    }
}

#[tokio::test]
async fn a_child_process_is_pinned_to_its_cores_without_changing_the_parent_threads_affinity() {
    let before = sched_getaffinity(None).unwrap();
    let limits = ProcessLimits {
        cpu_cores: Some(1),
        memory_bytes: None,
    };
    let mut command = Command::new("grep");
    command.args(["Cpus_allowed_list", "/proc/self/status"]);
    command.stdout(std::process::Stdio::piped());
    let child = limits.spawn(&mut command, 1).unwrap();
    assert_eq!(sched_getaffinity(None).unwrap(), before);
    let output = child.wait_with_output().await.unwrap();
    let line = String::from_utf8(output.stdout).unwrap();
    let allowed = line.rsplit('\t').next().unwrap().trim();
    assert!(allowed.parse::<usize>().is_ok(), "one processor: {line}");
}
