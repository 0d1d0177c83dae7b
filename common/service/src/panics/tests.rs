use std::{env, os::unix::process::ExitStatusExt, process::Command, thread};

use super::*;

/// Set in the child process: a panic hook is global, so the test runs itself again.
const CHILD: &str = "PANIC_TEST_CHILD";
const SIGABRT: i32 = 6;

#[test]
fn only_a_panic_outside_contained_work_aborts_the_process() {
    if env::var_os(CHILD).is_some() {
        install_hook();
        let outer = contain(|| {
            let inner = contain(|| panic!("inner"));
            panic!("outer, after {inner:?}")
        });
        println!("survived {outer:?}");
        panic!("not contained");
    }
    let directory = tempfile::tempdir().unwrap();
    let child = Command::new(env::current_exe().unwrap())
        .args(["--exact", thread::current().name().unwrap(), "--nocapture"])
        .env(CHILD, "1")
        // For a core dump.
        .current_dir(directory.path())
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&child.stdout);
    assert!(printed.contains("survived Err(Panicked)"), "{child:?}");
    assert_eq!(child.status.signal(), Some(SIGABRT), "{child:?}");
}
