use super::*;

#[test]
fn an_unmounted_directory_or_a_bucket_without_credentials_is_refused() {
    for (url, mounted, has_credentials, is_valid) in [
        ("/backups", None, false, false),
        ("/backups", Some("/other"), false, false),
        ("/backups", Some("/backups/"), false, true),
        ("file:///backups", Some("/backups"), false, true),
        ("s3://bucket", None, false, false),
        ("s3://bucket", None, true, true),
    ] {
        let checked = check(&url.parse().unwrap(), mounted, has_credentials);
        assert_eq!(checked.is_ok(), is_valid, "{url} {mounted:?}");
    }
}

#[test]
fn a_backup_directory_that_holds_unrelated_files_is_refused_and_keeps_its_permissions() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    fs::set_permissions(path, Permissions::from_mode(0o700)).unwrap();
    fs::write(path.join("notes"), "").unwrap();
    assert!(share(path).is_err());
    assert_eq!(fs::metadata(path).unwrap().mode() & 0o777, 0o700);
}
