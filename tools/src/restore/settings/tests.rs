use std::{os::unix::fs::PermissionsExt, path::PathBuf};

use axolotl_registry_server::config::ServeArgs;
use axolotl_settings::{
    SettingsCatalogue, SettingsPlan,
    catalogue::command_of,
    marks::{InputFileMark, SecurityMark},
};
use clap::{Arg, Command, value_parser};
use tempfile::TempDir;

use super::*;
use crate::up::UpArgs;

const TOKEN: &str = "RPC_TOKEN_FILE";
const GATEWAY_TOKEN: &str = "GATEWAY_TOKEN_FILE";

fn sources(variables: &[(&str, &str)]) -> SettingSources {
    let plain = |name: &'static str| Arg::new(name).env(name);
    let file = |name: &'static str| {
        plain(name)
            .value_parser(value_parser!(PathBuf))
            .add(InputFileMark::File)
            .add(SecurityMark)
    };

    let catalogue = SettingsCatalogue::new(&[
        (Role::Registry, &command_of::<ServeArgs>()),
        (
            Role::Gateway,
            &Command::new("gateway").args([file(TOKEN), file(GATEWAY_TOKEN)]),
        ),
        (
            Role::Node,
            &Command::new("node").args([file(TOKEN), plain("STATE_HISTORY")]),
        ),
        (Role::Launcher, &command_of::<UpArgs>()),
    ]);
    SettingSources::new(
        catalogue,
        variables
            .iter()
            .map(|&(name, value)| (name.into(), value.into())),
    )
}

fn save(variables: &[(&str, &str)]) -> SavedSettings {
    let sources = sources(variables);
    SavedSettings::new(&sources.catalogue, |role| {
        plan::values_given_to(&sources, role)
    })
    .with_files()
}

struct Machine {
    directory: TempDir,
    site: SiteArgs,
}

impl Machine {
    fn new(docker: bool) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let home = Some(directory.path().join("chain"));
        Self {
            directory,
            site: SiteArgs {
                home,
                docker,
                compose_file: None,
            },
        }
    }

    fn file(&self, name: &str, content: &str) -> String {
        let path = self.directory.path().join(name);
        fs::write(&path, content).unwrap();
        path.display().to_string()
    }

    /// Returns the plans of a restore, and of a plain `up` after it.
    fn restore(
        &self,
        saved: &SavedSettings,
        url: Option<&str>,
        mut now: SettingSources,
    ) -> [SettingsPlan; 2] {
        self.site.recall(&mut now).unwrap();
        apply(
            saved,
            &self.site,
            &self.site.directory().unwrap(),
            url,
            &mut now,
        )
        .unwrap();
        self.site.remember(&now).unwrap();
        let mut later = sources(&[]);
        self.site.recall(&mut later).unwrap();
        [now, later].map(|sources| {
            let mut plan = SettingsPlan::new(&sources, self.site.launcher());
            if self.site.docker {
                plan.flatten();
            }
            assert!(plan.findings.is_empty(), "{:?}", plan.findings);
            plan
        })
    }
}

fn tokens(plan: &SettingsPlan) -> [String; 2] {
    [(Role::Gateway, GATEWAY_TOKEN), (Role::Node, TOKEN)]
        .map(|(role, name)| fs::read_to_string(plan.text(role, name).unwrap()).unwrap())
}

#[test]
fn saved_settings_are_restored_for_processes_and_docker_and_used_by_later_starts() {
    for docker in [false, true] {
        let machine = Machine::new(docker);
        let token = machine.file("token", "old");
        let saved = save(&[
            (TOKEN, token.as_str()),
            ("SPARE_NODES", "2"),
            ("STATE_HISTORY", "all"),
            ("REGISTRY_PORT", "9191"),
            ("BACKUP_URL", "/original"),
            ("KUBERNETES_IMAGE", "node"),
            ("DOCKER_NETWORK", "old"),
            ("STANDARD_CONTRACTS", "true"),
        ]);
        fs::remove_file(token).unwrap();

        for url in ["/copy", "s3://another/copy"] {
            for plan in machine.restore(&saved, Some(url), sources(&[])) {
                assert_eq!(tokens(&plan), ["old", "old"]);
                assert_eq!(
                    Vec::from_iter(plan.of(Role::Registry).keys()),
                    ["BACKUP_URL", "SPARE_NODES"]
                );
                assert_eq!(plan.text(Role::Registry, "BACKUP_URL"), Some(url));
                assert_eq!(plan.text(Role::Node, "STATE_HISTORY"), Some("all"));
                assert_eq!(plan.text(Role::Launcher, "REGISTRY_PORT"), Some("9191"));
            }
        }
    }
}

#[test]
fn waivers_are_restored_in_lines_that_release_0_7_takes_for_comments() {
    let machine = Machine::new(false);
    let saved = save(&[(WITHOUT, "tokens,backup")]);

    for plan in machine.restore(&saved, None, sources(&[])) {
        assert_eq!(plan.text(Role::Registry, WITHOUT), Some("tokens,backup"));
    }

    let file = machine.site.directory().unwrap().join(RESTORED).join(FILE);
    let text = fs::read_to_string(file).unwrap();
    let mut waivers = text.lines().filter(|line| line.contains("without"));
    assert!(waivers.all(|line| line.starts_with('#')), "{text}");
}

#[test]
fn a_user_value_overrides_only_the_saved_value_of_the_same_setting() {
    let machine = Machine::new(false);
    let [old, own, _] = ["old", "own", "new"].map(|name| machine.file(name, name));
    let saved = save(&[
        (TOKEN, old.as_str()),
        (GATEWAY_TOKEN, own.as_str()),
        ("SPARE_NODES", "2"),
    ]);
    let config = machine.file("a.toml", "rpc_token_file = 'new'\nmax_nodes = 9");
    let mut now = sources(&[("SPARE_NODES", "1")]);
    now.config_file = Some(SettingsFile::read(Path::new(&config)).unwrap());
    for plan in machine.restore(&saved, None, now) {
        assert_eq!(tokens(&plan), ["own", "new"]);
        assert_eq!(plan.text(Role::Registry, "SPARE_NODES"), Some("1"));
        assert_eq!(plan.text(Role::Registry, "MAX_NODES"), Some("9"));
    }
}

#[test]
fn the_saved_gateway_url_is_dropped_unless_the_user_sets_it_again() {
    const NAME: &str = "GATEWAY_URL";
    let old = "https://10.0.0.1:8545";
    let saved = save(&[(NAME, old), ("SPARE_NODES", "2")]);
    for (now, expected) in [(sources(&[]), None), (sources(&[(NAME, old)]), Some(old))] {
        for plan in Machine::new(false).restore(&saved, None, now) {
            assert_eq!(plan.text(Role::Registry, NAME), expected);
        }
    }
}

#[test]
fn a_user_value_naming_a_missing_file_falls_back_to_the_saved_file() {
    for variable in [(TOKEN, "/gone"), ("NODE_ENV", "RPC_TOKEN_FILE=/gone")] {
        let machine = Machine::new(false);
        let saved = save(&[(TOKEN, machine.file("token", "old").as_str())]);
        for plan in machine.restore(&saved, None, sources(&[variable])) {
            assert_eq!(tokens(&plan), ["old", "old"]);
        }
    }
}

#[test]
fn restoring_a_setting_whose_file_the_backup_lacks_fails_until_the_user_supplies_the_file() {
    let machine = Machine::new(false);
    let saved = save(&[(TOKEN, "/gone"), ("REGISTRY_PORT", "9090")]);
    assert!(
        apply(
            &saved,
            &machine.site,
            &machine.site.directory().unwrap(),
            None,
            &mut sources(&[])
        )
        .is_err()
    );

    let mut now = sources(&[(TOKEN, machine.file("token", "new").as_str())]);
    apply(
        &saved,
        &machine.site,
        &machine.site.directory().unwrap(),
        None,
        &mut now,
    )
    .unwrap();
    assert!(now.config_file.is_none() && !machine.site.directory().unwrap().exists());
}

#[test]
fn unpacked_settings_files_are_private_and_still_work_after_their_directory_is_moved() {
    let machine = Machine::new(false);
    let odd = "a \"b\" \\ \n\u{7f}é";
    let saved = save(&[
        (TOKEN, machine.file("token", "old").as_str()),
        ("KUBERNETES_IMAGE", odd),
        ("GENESIS_NODES", "7"),
    ]);

    let [first, moved] = ["first", "moved"].map(|name| machine.directory.path().join(name));
    write(&saved, &first).unwrap();
    fs::rename(first, &moved).unwrap();
    for file in fs::read_dir(&moved).unwrap() {
        assert_eq!(
            file.unwrap().metadata().unwrap().permissions().mode() & 0o077,
            0
        );
    }

    let mut now = sources(&[]);
    now.config_file = Some(SettingsFile::read(&moved.join(FILE)).unwrap());
    assert_eq!(
        tokens(&SettingsPlan::new(&now, machine.site.launcher())),
        ["old", "old"]
    );
    assert_eq!(
        now.get(Role::Registry, "KUBERNETES_IMAGE").unwrap().text,
        odd
    );
    assert_eq!(now.get(Role::Registry, "GENESIS_NODES"), None);
}

#[test]
fn saved_security_spare_node_and_history_settings_are_reported_if_the_new_config_omits_them() {
    let had = [
        (TOKEN, "/gone"),
        ("SPARE_NODES", "2"),
        ("STATE_HISTORY", "all"),
        ("MAX_NODES", "9"),
    ];
    let saved = save(&had);
    assert_eq!(
        omitted_settings(&saved, &sources(&[("SPARE_NODES", "0")])),
        [GATEWAY_TOKEN, TOKEN, "SPARE_NODES", "STATE_HISTORY"]
    );
    assert!(omitted_settings(&saved, &sources(&had[..3])).is_empty());
}
