//! `axolotl --help`: the commands by task, on one screen.

use clap::Command;

pub(crate) const RUN: usize = 100;
pub(crate) const OPERATE: usize = 101;
pub(crate) const RECOVER: usize = 102;
pub(crate) const DIAGNOSE: usize = 103;
pub(crate) const ACCOUNTS: usize = 104;
pub(crate) const CREATE: usize = 105;
pub(crate) const GOVERN: usize = 106;
pub(crate) const SERVICES: usize = 107;
pub(crate) const SHELL: usize = 108;

/// Each group, as a command's `display_order`, with its title.
const GROUPS: [(usize, &str); 9] = [
    (RUN, "Run locally"),
    (OPERATE, "Operate"),
    (RECOVER, "Back up, recover"),
    (DIAGNOSE, "Diagnose"),
    (ACCOUNTS, "Use the chain"),
    (CREATE, "Create a chain"),
    (GOVERN, "Approve changes"),
    (SERVICES, "Run one service"),
    (SHELL, "Shell"),
];

const FIRST_STEPS: &str = "First steps:
  axolotl up --detach     start a chain of four nodes on this machine
  axolotl status          see its nodes and health
  axolotl help COMMAND    read about a command

Options:
  --config <FILE>         Settings file [env: AXOLOTL_CONFIG]
  -h, --help  -V, --version
Exit codes: 0 success, 1 the command failed or found a problem, 2 usage error.";

/// Replaces the list of commands by their groups.
pub(crate) fn overview(command: Command) -> Command {
    let groups = GROUPS.map(|(group, title)| {
        let members = command
            .get_subcommands()
            .filter(|inner| inner.get_display_order() == group);
        format!(
            "  {title:18}{}\n",
            members
                .map(Command::get_name)
                .collect::<Vec<_>>()
                .join(", ")
        )
    });
    command
        .about("A permissioned Ethereum-compatible chain that regrows its nodes")
        .long_about(None)
        .help_template(format!(
            "{{about}}\n{{usage-heading}} {{usage}}\n\nCommands:\n{}\n{FIRST_STEPS}",
            groups.concat()
        ))
}

/// Has the help name variables, and never show their values.
pub(crate) fn hide_values(command: Command) -> Command {
    command
        .mut_args(|argument| argument.hide_env_values(true))
        .mut_subcommands(hide_values)
}
