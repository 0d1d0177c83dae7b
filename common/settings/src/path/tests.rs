use super::*;

fn variable(name: &str) -> Option<String> {
    (name == "HOME").then(|| "/u".to_owned())
}

#[test]
fn paths_expand_as_in_a_shell_or_are_refused() {
    for (text, expected) in [
        ("token", Ok("/etc/chain/token")),
        ("~", Ok("/u")),
        ("~/a b", Ok("/u/a b")),
        ("$HOME/a", Ok("/u/a")),
        ("\"$HOME\"/a", Ok("/u/a")),
        ("/mnt${HOME}2/é", Ok("/mnt/u2/é")),
        ("/c$/a~", Ok("/c$/a~")),
        (
            "$HOME2/a",
            Err(PathProblem::Unset {
                name: "HOME2".to_owned(),
            }),
        ),
        ("~other/a", Err(PathProblem::Unsupported)),
        ("$(pwd)/a", Err(PathProblem::Unsupported)),
        ("${A:-b}", Err(PathProblem::Unsupported)),
        ("${HOME", Err(PathProblem::Unsupported)),
    ] {
        let (path, problem) = resolve(text, Some("/etc/chain".as_ref()), &variable);
        assert_eq!(problem.map_or(Ok(path.as_str()), Err), expected, "{text}");
    }
    assert_eq!(resolve("/a/$HOME", None, &variable).0, "/a/$HOME");
}

#[test]
fn a_path_with_a_tilde_is_taken_literally_if_the_literal_directory_holds_data() {
    let base = tempfile::tempdir().unwrap();
    let literal = base.path().join("~/chain");
    fs::create_dir_all(&literal).unwrap();
    let resolved = || resolve("~/chain", Some(base.path()), &variable);
    assert_eq!(resolved(), ("/u/chain".to_owned(), None));
    fs::write(literal.join("home.json"), "{}").unwrap();
    let literal = literal.display().to_string();
    assert_eq!(
        resolved(),
        (
            literal.clone(),
            Some(PathProblem::Literal { path: literal })
        )
    );
}
