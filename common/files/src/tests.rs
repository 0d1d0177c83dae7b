use std::os::unix::fs::chown;

use super::*;

#[test]
fn a_file_that_is_replaced_keeps_its_owner() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("key");
    fs::write(&path, "old").unwrap();
    // As root, the file is that of a service; other users can have only their own.
    let _ = chown(&path, Some(12_345), Some(12_345));
    let owner = |path: &Path| fs::metadata(path).map(|meta| (meta.uid(), meta.gid()));
    let before = owner(&path).unwrap();
    write_atomic(&path, b"new").unwrap();
    assert_eq!(fs::read(&path).unwrap(), b"new");
    assert_eq!(owner(&path).unwrap(), before);
}
