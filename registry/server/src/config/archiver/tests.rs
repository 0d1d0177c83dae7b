use std::fs;

use axolotl_settings::Service;

use super::*;
use crate::config::ServeArgs;

#[test]
fn a_backup_needs_a_password_and_a_directory_of_its_own() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().display();
    fs::write(dir.path().join("password"), "a password").unwrap();
    std::os::unix::fs::symlink(".", dir.path().join("link")).unwrap();
    let read = |url: &str| {
        let flags = [
            format!("--data-dir={root}/data"),
            format!("--nodes-dir={root}/nodes"),
            format!("--backup-password-file={root}/password"),
            format!("--backup-url={root}/{url}"),
        ];
        ServeArgs::from_flags(&flags.each_ref().map(String::as_str))
    };
    for url in ["data-backup", "data/../backup"] {
        let config = read(url).unwrap();
        assert!(
            config.backup_archiver_command.is_some() && config.cluster_rules.backups.is_continuous
        );
    }
    for (outcome, name) in [
        (read("data"), "DATA_DIR"),
        (read("link/data/backup"), "DATA_DIR"),
        (read("other/../nodes/backup"), "NODES_DIR"),
        (
            ServeArgs::from_flags(&["--backup-url=b"]),
            "BACKUP_PASSWORD_FILE",
        ),
    ] {
        let faults = outcome.unwrap_err().to_string();
        assert!(faults.contains(name), "{faults}");
    }
}

#[test]
fn under_docker_compose_a_backup_directory_resolves_to_its_mount_point() {
    for (text, is_in_compose, expected) in [
        ("/b", false, "/b"),
        ("./b", true, "/backup"),
        ("s3://b/c", true, "s3://b/c"),
    ] {
        let url = resolve_url(text.parse().unwrap(), is_in_compose);
        assert_eq!(url.to_string(), expected);
    }
}

#[test]
fn the_backup_age_and_lag_limits_follow_the_backup_interval_and_the_timer_settings() {
    let limits = |flags: &[&str]| {
        let rules = ServeArgs::from_flags(flags).unwrap().cluster_rules.backups;
        (
            rules.max_age.as_secs() / 3_600,
            rules.max_continuous_backup_lag.as_secs(),
        )
    };
    assert_eq!(limits(&["--backup-every=1h"]), (36, 30));
    assert_eq!(limits(&["--backup-every=100h"]), (150, 30));
    assert_eq!(limits(&["--backup-max-age=2h"]), (2, 30));
    assert_eq!(limits(&["--test-timer-divisor=5"]), (36, 10));
}
