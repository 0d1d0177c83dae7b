//! The settings of the program as it is started.

use crate::support::{TestRegistry, program};

use std::{
    path::Path,
    process::{Command, Stdio},
};

fn serve(dir: &Path) -> Command {
    let mut command = Command::new(program::axolotl());
    command
        .args(["registry", "serve", "--port", "0"])
        .env_clear()
        .env("DATA_DIR", dir.join("data"))
        .stdin(Stdio::null());
    command
}

#[test]
fn variables_that_nobody_reads_are_warned_of() {
    let dir = tempfile::tempdir().unwrap();
    // It ends by itself, after the warnings: there can be no such directory.
    let output = serve(dir.path())
        .env("DATA_DIR", "/dev/null/data")
        .env("AXOLOTL_MIN_NODES", "3")
        .env("AXOLOTL_HOME", "/nowhere")
        .env("AXOLOTL_SERVICE_HOST", "10.0.0.1")
        .output()
        .unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{said}");
    let warned: Vec<&str> = said
        .lines()
        .filter(|line| line.contains("AXOLOTL_"))
        .collect();
    assert_eq!(warned.len(), 2, "{said}");
    assert!(
        warned[0].contains("WARN") && warned[0].ends_with("called MIN_NODES"),
        "{said}"
    );
    assert!(warned[1].contains("AXOLOTL_SERVICE_HOST"), "{said}");
}

#[test]
fn invalid_settings_make_the_registry_exit_and_name_every_error() {
    let dir = tempfile::tempdir().unwrap();
    let output = serve(dir.path())
        .env("MIN_NODES", "9")
        .env("RUNTIME", "podman")
        .output()
        .unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{said}");
    for words in ["MIN_NODES=9", "RUNTIME", "axolotl registry serve --help"] {
        assert!(said.contains(words), "{said}");
    }
    assert!(!dir.path().join("data").exists(), "nothing was touched");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_template_founds_no_chain_but_an_existing_chain_starts() {
    let dir = tempfile::tempdir().unwrap();
    let template = dir.path().join("chain.json");
    std::fs::write(&template, "").unwrap();
    let output = serve(dir.path())
        .env("GENESIS_TEMPLATE_FILE", &template)
        .output()
        .unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{said}");
    assert!(said.contains("chain.json: it is empty"), "{said}");

    let registry = TestRegistry::start(dir.path(), &[]).await;
    registry.api().register_all(4).await;
    let genesis_hash = registry.api().status().await.genesis_hash.unwrap();
    registry.stop().await;

    let flags = ["--genesis-template-file", template.to_str().unwrap()];
    let registry = TestRegistry::start(dir.path(), &flags).await;
    let status = registry.api().status().await;
    assert_eq!(status.genesis_hash, Some(genesis_hash));
    registry.stop().await;
}

#[test]
fn the_registry_does_not_panic_when_its_log_pipe_is_closed() {
    for format in ["text", "json"] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        // It ends by itself, after some lines: there can be no such directory.
        let status = serve(Path::new("/dev/null"))
            .env("LOG_FORMAT", format)
            .stderr(writer)
            .status()
            .unwrap();
        assert_eq!(status.code(), Some(1), "{format}: {status}");
    }
}
