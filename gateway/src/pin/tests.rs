use std::os::unix::fs::MetadataExt;

use super::*;

const FIRST_FORMAT: &str = include_str!("gateway.json");

#[test]
fn a_saved_gateway_file_in_the_first_format_loads_and_a_truncated_file_is_refused() {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join(FILE_NAME);
    assert_eq!(Pin::load(home.path()).unwrap(), None);
    fs::write(&file, FIRST_FORMAT).unwrap();
    let pin = Pin::load(home.path()).unwrap().unwrap();
    assert_eq!(pin.genesis_hash, Hash([7; 32]));
    assert_eq!(pin.nodes[0].urls, ["http://127.0.0.1:8546"]);

    let other = home.path().join("new");
    pin.save(&other).unwrap();
    assert_eq!(Pin::load(&other).unwrap(), Some(pin));
    for length in 0..FIRST_FORMAT.trim_end().len() {
        fs::write(&file, &FIRST_FORMAT[..length]).unwrap();
        assert_eq!(Pin::load(home.path()).unwrap_err().path, file);
    }
}

#[test]
fn a_saved_pin_is_closed_to_other_users() {
    let home = tempfile::tempdir().unwrap();
    let pin: Pin = serde_json::from_str(FIRST_FORMAT).unwrap();

    pin.save(home.path()).unwrap();
    let mode = fs::metadata(home.path().join(FILE_NAME)).unwrap().mode();
    assert_eq!(mode & 0o777, 0o600);
}
