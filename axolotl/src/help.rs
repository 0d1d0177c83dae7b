//! `axolotl --help`: the commands by task, on one screen.

use clap::Command;

// A command joins a group by using one of these numbers as its `display_order`.
pub(crate) const RUN: usize = 100;
pub(crate) const OPERATE: usize = 101;
pub(crate) const RECOVER: usize = 102;
pub(crate) const DIAGNOSE: usize = 103;
pub(crate) const ACCOUNTS: usize = 104;
pub(crate) const CREATE: usize = 105;
pub(crate) const GOVERN: usize = 106;
pub(crate) const SERVICES: usize = 107;
pub(crate) const SHELL: usize = 108;

/// The `display_order` and the title of each group of commands.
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

/// Replaces clap's list of commands in the help with one line for each group.
pub(crate) fn with_grouped_commands(command: Command) -> Command {
    let group_lines = GROUPS.map(|(group, title)| {
        let names: Vec<&str> = command
            .get_subcommands()
            .filter(|subcommand| subcommand.get_display_order() == group)
            .map(Command::get_name)
            .collect();
        format!("  {title:18}{}\n", names.join(", "))
    });

    command
        .about("A permissioned Ethereum-compatible chain that regrows its nodes")
        .long_about(None)
        .help_template(format!(
            "{{about}}\n{{usage-heading}} {{usage}}\n\nCommands:\n{}\n{FIRST_STEPS}",
            group_lines.concat()
        ))
}

/// Makes the help of every command show only the names of environment variables, never their
/// values.
pub(crate) fn hide_env_values(command: Command) -> Command {
    command
        .mut_args(|argument| argument.hide_env_values(true))
        .mut_subcommands(hide_env_values)
}
