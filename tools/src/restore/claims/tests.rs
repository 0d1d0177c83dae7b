use super::*;

fn put(file: &Path) {
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(file, "data").unwrap();
}

#[test]
fn restored_data_is_moved_only_into_empty_volumes_and_no_temporary_files_remain() {
    let mounts = tempfile::tempdir().unwrap();
    let claims = MountedVolumeClaims::under(mounts.path());
    let [node, registry] =
        ["node", "registry"].map(|name| claims.node_volume_dir.join(WORK).join(name));
    put(&node.join("node.key"));
    put(&registry.join("store/db"));
    put(&claims.registry_volume_dir.join("lost+found/1"));
    put(&claims.registry_volume_dir.join(WORK).join("interrupted"));

    for claim in [&claims.node_volume_dir, &claims.registry_volume_dir] {
        put(&claim.join("old"));
        assert!(claims.publish(&node, &registry).is_err());
        fs::remove_file(claim.join("old")).unwrap();
    }

    claims.publish(&node, &registry).unwrap();
    assert_eq!(names_in(&claims.node_volume_dir).unwrap(), ["node.key"]);
    assert_eq!(names_in(&claims.registry_volume_dir).unwrap().len(), 2);
    assert_eq!(
        fs::read(claims.registry_volume_dir.join("store/db")).unwrap(),
        b"data"
    );
}

#[test]
fn rolling_back_an_interrupted_restore_moves_the_validator_files_back_to_staging() {
    let mounts = tempfile::tempdir().unwrap();
    let claims = MountedVolumeClaims::under(mounts.path());
    let staged = claims.node_volume_dir.join(WORK).join("data");
    fs::create_dir_all(&staged).unwrap();
    fs::create_dir_all(&claims.registry_volume_dir).unwrap();
    fs::write(claims.node_volume_dir.join("node.key"), "key").unwrap();
    fs::write(claims.registry_volume_dir.join("appointment.json"), "{}").unwrap();

    // No registry database is staged, so no move was interrupted. `roll_back` must treat these
    // files as unrelated data and leave them in place.
    claims.roll_back(&staged).unwrap();
    claims.check_empty().unwrap_err();

    fs::create_dir_all(store::directory(&claims.registry_volume_dir.join(WORK))).unwrap();
    claims.roll_back(&staged).unwrap();
    claims.check_empty().unwrap();
    assert_eq!(fs::read(staged.join("node.key")).unwrap(), b"key");
}
