use super::*;

#[test]
fn an_unknown_entry_is_refused_with_the_known_ones() {
    assert_eq!(" Old-History".parse(), Ok(Waiver::OldHistory));
    assert_eq!("rpc_methods".parse(), Ok(Waiver::Setting("RPC_METHODS")));

    let error = "token".parse::<Waiver>().unwrap_err().to_string();
    assert!(Waiver::all().all(|waiver| error.contains(waiver.name())));
}

#[test]
fn a_protective_setting_is_lost_unless_it_is_given_or_waived() {
    let previous = ["BACKUP_URL", "RECOVERY_TRUST", "RPC_TOKEN_FILE", "TLS_PORT"];
    let cases: [(&str, &[&str], &[&str]); 5] = [
        ("", &[], &["BACKUP_URL", "RECOVERY_TRUST", "RPC_TOKEN_FILE"]),
        ("", &["BACKUP_URL", "RPC_TOKEN_FILE"], &["RECOVERY_TRUST"]),
        ("tokens", &[], &["BACKUP_URL", "RECOVERY_TRUST"]),
        ("backup, recovery_trust", &[], &["RPC_TOKEN_FILE"]),
        ("RPC_TOKEN_FILE,BACKUP_URL", &["RECOVERY_TRUST"], &[]),
    ];
    for (without, current, lost) in cases {
        let current = current.iter().copied().collect();
        let found = Without::from_text(without).lost(previous, &current);
        assert_eq!(found, lost, "{without} {current:?}");
    }
}

/// `restore --password-file` leaves this name in the record, also in release 0.7.
#[test]
fn the_start_after_a_restore_does_not_need_the_backups_password() {
    let lost = Without::default().lost(["BACKUP_PASSWORD_FILE"], &BTreeSet::new());
    assert_eq!(lost, Vec::<&str>::new());
}
