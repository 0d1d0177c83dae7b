//! What holds for every command, whenever it was added.

use std::{ffi::OsString, path::PathBuf};

use axolotl_settings::{ConfigurationFaults, RawCommandLine, SettingSources, catalogue::is_path};

use super::*;

fn walk(command: &clap::Command, path: &[&str], visit: &mut dyn FnMut(&clap::Command, &[&str])) {
    let path = [path, &[command.get_name()]].concat();
    visit(command, &path);
    command
        .get_subcommands()
        .for_each(|inner| walk(inner, &path, visit));
}

#[test]
fn the_long_version_includes_the_source_commit_if_it_is_known() {
    let version = env!("CARGO_PKG_VERSION");
    assert_eq!(
        long_version(Some("0123abcd")),
        format!("{version} (0123abcd)")
    );
    assert_eq!(long_version(Some("")), version);
    assert_eq!(long_version(None), version);
    let built = long_version(option_env!("SOURCE_COMMIT"));
    assert_eq!(command().get_long_version(), Some(built.as_str()));
    // Packages and images are named after this line.
    assert_eq!(command().render_version(), format!("axolotl {version}\n"));

    let asked = command().try_get_matches_from(["axolotl", "registry", "-V"]);
    let answer = asked.unwrap_err().to_string();
    assert_eq!(answer, format!("axolotl-registry {version}\n"));
}

#[test]
fn the_command_line_is_consistent() {
    command().debug_assert();
    // Release builds lack clap's own check.
    walk(&command(), &[], &mut |command, path| {
        let (mut ids, mut flags) = (Vec::new(), Vec::new());
        for argument in command.get_arguments() {
            assert!(
                !ids.contains(&argument.get_id())
                    && argument
                        .get_long()
                        .is_none_or(|flag| !flags.contains(&flag)),
                "{path:?} has {} twice",
                argument.get_id()
            );
            ids.push(argument.get_id());
            flags.extend(argument.get_long());
        }
    });
}

#[test]
fn the_help_fits_one_screen_and_has_every_command() {
    let help = command().render_long_help().to_string();
    assert!(
        help.lines().count() <= 24 && help.lines().all(|line| line.len() <= 80),
        "{help}"
    );
    let listed: Vec<&str> = help
        .split("\n\n")
        .nth(1)
        .unwrap()
        .split([' ', ',', '\n'])
        .collect();
    for inner in command().get_subcommands() {
        assert_eq!(
            listed.contains(&inner.get_name()),
            !inner.is_hide_set(),
            "{inner}"
        );
    }
}

#[test]
fn every_file_argument_is_parsed_as_a_path_with_tilde_and_variables_expanded() {
    let mut count = 0;
    let sources = SettingSources::new(settings::catalogue(), [("HOME".into(), "/u".into())]);
    walk(&command(), &[], &mut |command, path| {
        for argument in command
            .get_arguments()
            .filter(|argument| !argument.is_global_set())
        {
            let (id, names) = (
                argument.get_id().as_str(),
                argument.get_value_names().unwrap_or_default(),
            );
            let names_file = names
                .iter()
                .any(|name| name.ends_with("FILE") || name.ends_with("DIR"));
            assert!(
                is_path(argument) || !names_file || names[0] == "PROFILE",
                "{path:?} {id}"
            );
            if !is_path(argument) {
                continue;
            }
            count += 1;
            let alone = clap::Arg::new("file")
                .long("file")
                .value_parser(argument.get_value_parser().clone());
            let alone = clap::Command::new("axolotl").arg(
                match axolotl_settings::catalogue::variable_of(argument) {
                    Some(name) => alone.env(&*name.to_owned().leak()),
                    None => alone,
                },
            );
            for (text, expected) in [
                ("~/a", Some("/u/a")),
                ("$HOME/a", Some("/u/a")),
                ("a b", Some("a b")),
                ("$UNSET/a", None),
            ] {
                let arguments = ["axolotl", "--file", text].map(OsString::from);
                let line = RawCommandLine::of_client(&alone, &arguments).unwrap();
                let sources = sources.clone().with_flags(line.setting_flags.clone());
                let matches = line
                    .resolve(
                        alone.clone(),
                        &sources,
                        Role::Client,
                        &mut ConfigurationFaults::default(),
                    )
                    .get_matches_from(arguments);
                let read = matches
                    .get_one::<PathBuf>("file")
                    .filter(|_| line.findings(&sources, Role::Client).is_empty());
                assert_eq!(
                    read.and_then(|path| path.to_str()),
                    expected,
                    "{path:?} {id} {text}"
                );
            }
        }
    });
    assert!(count > 300, "{count}");
}
