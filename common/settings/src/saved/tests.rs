use std::{fs, path::PathBuf};

use clap::{Arg, Command, value_parser};

use super::*;
use crate::{Launcher, SettingSources, SettingsFile, SettingsPlan, plan};

fn command(names: &'static str) -> Command {
    Command::new("role").args(names.split(' ').map(|name| {
        let argument = Arg::new(name).env(name);
        match name.ends_with("_FILE") {
            true => argument
                .value_parser(value_parser!(PathBuf))
                .add(InputFileMark::File)
                .add(SecurityMark),
            false => argument,
        }
    }))
}

fn sources(variables: &[(&str, &str)]) -> SettingSources {
    let catalogue = SettingsCatalogue::new(&[
        (
            Role::Registry,
            &command("AUTHORITY_KEY_FILE BACKUP_URL BIND_ADDR NODE_ENV RUNTIME"),
        ),
        (
            Role::Gateway,
            &command("BIND_ADDR GATEWAY_TOKEN_FILE RPC_TOKEN_FILE"),
        ),
        (Role::Node, &command("HISTORY_BLOCKS RPC_TOKEN_FILE")),
    ]);
    SettingSources::new(
        catalogue,
        variables
            .iter()
            .map(|&(name, value)| (name.into(), value.into())),
    )
}

fn with_config(mut sources: SettingSources, text: &str) -> SettingSources {
    sources.config_file =
        Some(SettingsFile::parse("/chain/a.toml".into(), text.to_owned()).unwrap());
    sources
}

fn read(sources: &SettingSources, data_dir: &Path) -> SavedSettings {
    SettingsOrigin::of_registry(sources, data_dir)
        .read()
        .unwrap()
}

fn gateway_token(saved: &SavedSettings) -> Option<Vec<u8>> {
    saved.content(saved.get(Role::Gateway, "GATEWAY_TOKEN_FILE").unwrap())
}

#[test]
fn a_registry_saves_the_settings_left_by_axolotl_up_only_if_that_command_started_it() {
    let home = tempfile::tempdir().unwrap();
    let data = home.path().join("registry");
    let given = sources(&[
        ("GATEWAY_TOKEN_FILE", "token"),
        ("AUTHORITY_KEY_FILE", "key"),
    ]);
    let handed = SavedSettings::new(&given.catalogue, |role| plan::values_given_to(&given, role));
    fs::create_dir(&data).unwrap();
    fs::write(data.join(PLAN_FILE), handed.to_json()).unwrap();
    fs::write(data.join("key"), "key").unwrap();
    let variables = [
        ("AXOLOTL_HOME", home.path().to_str().unwrap()),
        ("NODE_ENV", ""),
        ("NODE_BINARY", "axolotl"),
    ];
    let origin = SettingsOrigin::of_registry(&sources(&variables), &data);
    origin.remove_stale(&data);
    for token in ["first", "rotated"] {
        fs::write(data.join("token"), token).unwrap();
        let saved = origin.read().unwrap();
        assert!(saved.is_complete());
        assert_eq!(gateway_token(&saved).unwrap(), token.as_bytes());
        assert_eq!(saved.hex_content_by_path.len(), 1);
        assert!(!format!("{saved:?}").contains(&hex::encode(token)));
        assert_eq!(
            SettingsOrigin::of_stopped_registry(&data)
                .unwrap()
                .read()
                .unwrap(),
            saved
        );
    }
    let by_hand = SettingsOrigin::of_registry(&sources(&variables[..1]), &data);
    assert_eq!(by_hand.read().unwrap(), SavedSettings::default());
    by_hand.remove_stale(&data);
    assert!(SettingsOrigin::of_stopped_registry(&data).is_none());
}

#[test]
fn a_pipe_and_a_large_or_absent_file_are_not_saved() {
    let directory = tempfile::tempdir().unwrap();
    let [pipe, large, absent] = ["pipe", "large", "absent"].map(|name| directory.path().join(name));
    assert!(
        std::process::Command::new("mkfifo")
            .arg(&pipe)
            .status()
            .unwrap()
            .success()
    );
    File::create(&large)
        .unwrap()
        .set_len(MAX_FILE_BYTES + 1)
        .unwrap();
    for file in [pipe, large, absent] {
        let given = sources(&[("RPC_TOKEN_FILE", file.to_str().unwrap())]);
        assert_eq!(gateway_token(&read(&given, directory.path())), None);
    }
}

#[test]
fn a_gateway_with_unknown_settings_is_saved_as_token_protected() {
    let given = sources(&[
        ("BIND_ADDR", "0.0.0.0"),
        ("NODE_ENV", "RPC_TOKEN_FILE=/chain/token,RUST_BACKTRACE=1"),
    ]);
    let saved = read(&given, Path::new("data"));
    assert!(!saved.is_complete());
    assert!(saved.get(Role::Gateway, "GATEWAY_TOKEN_FILE").is_some());
    assert!(saved.get(Role::Gateway, "BIND_ADDR").is_none());
    assert_eq!(
        saved.get(Role::Registry, "NODE_ENV").unwrap().value,
        "RUST_BACKTRACE=1"
    );
}

#[test]
fn the_helm_charts_config_file_is_saved_without_the_pods_bind_address() {
    let given = sources(&[("RUNTIME", "kubernetes"), ("BIND_ADDR", "0.0.0.0")]);
    let saved = read(
        &with_config(given, "gateway_token_file = 'token'"),
        Path::new("data"),
    );
    assert!(saved.is_complete());
    assert_eq!(
        format!("{:?}", saved.all()),
        "[[registry] RUNTIME, [gateway] GATEWAY_TOKEN_FILE]"
    );
}

#[test]
fn under_systemd_the_env_files_of_the_node_and_gateway_units_are_saved_too() {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str| directory.path().join(name);
    fs::write(file("gateway.env"), "GATEWAY_TOKEN_FILE=token").unwrap();
    fs::write(file("node.env"), "HISTORY_BLOCKS=5000").unwrap();
    fs::write(file("token"), "secret").unwrap();
    let given = sources(&[("AXOLOTL_ENV_FILE", file("registry.env").to_str().unwrap())]);
    let saved = read(&given, directory.path());
    assert!(saved.is_complete());
    assert_eq!(gateway_token(&saved).unwrap(), b"secret");
    assert!(saved.get(Role::Node, "HISTORY_BLOCKS").is_some());
}

#[test]
fn backup_url_is_expanded_to_an_absolute_path_if_it_is_a_directory_but_not_if_it_is_a_url() {
    for (text, as_variable, in_file) in [
        ("copies", "/caller/copies", "/chain/copies"),
        ("~/copies", "/u/copies", "/u/copies"),
        ("s3://b/$p", "s3://b/$p", "s3://b/$p"),
    ] {
        let variable = sources(&[("HOME", "/u"), ("BACKUP_URL", text)]);
        let file = with_config(
            sources(&[("HOME", "/u")]),
            &format!("backup_url = '{text}'"),
        );
        for (given, expected) in [(variable, as_variable), (file, in_file)] {
            let mut plan = SettingsPlan::new(&given, Launcher::Processes);
            plan.anchor_directories(Path::new("/caller"));
            assert_eq!(plan.text(Role::Registry, "BACKUP_URL"), Some(expected));
        }
    }
}

#[test]
fn waivers_are_saved_apart_from_the_settings_that_older_releases_read() {
    let catalogue = SettingsCatalogue::new(&[(Role::Registry, &command("RUNTIME WITHOUT"))]);
    let variables = [("RUNTIME", "none"), ("WITHOUT", "tokens")];
    let sources = SettingSources::new(
        catalogue,
        variables.map(|(name, value)| (name.into(), value.into())),
    );
    let saved = SavedSettings::new(&sources.catalogue, |role| sources.values_for(role));

    let json: serde_json::Value = serde_json::from_slice(&saved.to_json()).unwrap();
    assert!(!json["settings"].to_string().contains(WITHOUT), "{json}");

    let read: SavedSettings = serde_json::from_value(json).unwrap();
    assert_eq!(read.get(Role::Registry, WITHOUT).unwrap().value, "tokens");
    assert_eq!(read, saved);
}
