use super::*;

#[test]
fn a_node_log_above_the_size_limit_is_rotated() {
    let dir = tempfile::tempdir().unwrap();
    let logs = dir.path().join("node1/log");
    fs::create_dir_all(&logs).unwrap();
    fs::write(logs.join("node.log"), "0123456789").unwrap();
    rotate_all(dir.path(), 10).unwrap();
    assert!(!logs.join("node.log.1").exists());
    rotate_all(dir.path(), 9).unwrap();
    assert_eq!(fs::read(logs.join("node.log.1")).unwrap(), b"0123456789");
    assert_eq!(fs::read(logs.join("node.log")).unwrap(), b"");
}
