use axolotl_common::genesis::DEV_ACCOUNTS;

use super::*;

fn read(line: &str) -> anyhow::Result<ParamsUpdate> {
    read_update(&line.split(' ').map(str::to_owned).collect::<Vec<_>>())
}

#[test]
fn parameter_values_parse_with_units_and_round_trip_through_their_printed_form() {
    let typed = format!(
        "gas-limit=0x1c9c380 max_block_bytes=4m max-transaction-bytes=256KiB max-code-bytes=49152 base-fee-floor=2gwei \
         min-block-interval=0 empty-block-interval=1m fee-recipient=none block-reward=1.5ether permissions={}",
        DEV_ACCOUNTS[0]
    );
    let shown = format!(
        "gas-limit=30000000 max-block-bytes=4194304 max-transaction-bytes=262144 max-code-bytes=49152 \
         base-fee-floor=2000000000wei min-block-interval=0ms empty-block-interval=60000ms fee-recipient=none \
         block-reward=1500000000000000000wei permissions={}",
        DEV_ACCOUNTS[0].to_lowercase()
    );
    let update = read(&typed).unwrap();
    assert_eq!(update.to_string(), shown);
    assert_eq!(read(&shown).unwrap(), update);
}

#[test]
fn a_single_administrator_is_sent_as_a_list() {
    let update = read(&format!("permissions={}", DEV_ACCOUNTS[0])).unwrap();

    let expected = AdministratorChanges {
        accounts_to_grant: vec![parse_checksummed_address(DEV_ACCOUNTS[0]).unwrap()],
        accounts_to_revoke: Vec::new(),
    };
    assert_eq!(update.administrator_changes, Some(expected));
    assert_eq!(update.permissions_administrator, None);
}

#[test]
fn an_invalid_assignment_is_rejected_with_its_cause() {
    let typo = format!("fee-recipient={}", DEV_ACCOUNTS[0].replace("266", "267"));
    let table = [
        ("gas-limit", "expected NAME=VALUE"),
        ("gas=1", "there are gas-limit, max-block-bytes"),
        ("gas-limit=1 gas-limit=2", "named twice"),
        ("gas-limit=-1", "expected a whole number"),
        ("max-code-bytes=", "expected a size"),
        ("min-block-interval=5", "expected a time with its unit"),
        ("min-block-interval=5us", "finer than a millisecond"),
        ("base-fee-floor=19ether", "less than 2^64"),
        ("permissions=off", "cannot be switched off"),
        ("fee-recipient=0xé", "expected an address"),
        (&typo, "wrong checksum"),
    ];
    for (line, expected) in table {
        let error = format!("{:#}", read(line).unwrap_err());
        assert!(error.contains(expected), "{line}: {error}");
    }
}
