use super::*;

fn put(file: &Path) {
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(file, "data").unwrap();
}

#[test]
fn only_empty_claims_are_filled_and_nothing_else_stays() {
    let mounts = tempfile::tempdir().unwrap();
    let claims = Claims::under(mounts.path());
    let [node, registry] = ["node", "registry"].map(|name| claims.node.join(WORK).join(name));
    put(&node.join("node.key"));
    put(&registry.join("store/db"));
    put(&claims.registry.join("lost+found/1"));
    put(&claims.registry.join(WORK).join("interrupted"));

    for claim in [&claims.node, &claims.registry] {
        put(&claim.join("old"));
        assert!(claims.publish(&node, &registry).is_err());
        fs::remove_file(claim.join("old")).unwrap();
    }

    claims.publish(&node, &registry).unwrap();
    assert_eq!(names_in(&claims.node).unwrap(), ["node.key"]);
    assert_eq!(names_in(&claims.registry).unwrap().len(), 2);
    assert_eq!(fs::read(claims.registry.join("store/db")).unwrap(), b"data");
}
