//! The start script and `up --docker` on computers with other toolchains and other kinds of Docker, all of them mocks.

use std::{env, fs, os::unix::fs::symlink, process::Command};

use anyhow::{Context, ensure};
use axolotl_tests::{binaries, ports};
use tempfile::TempDir;

const EVERYTHING: &str = "cargo rustc cc make perl docker docker-compose";
const NO_PLUGIN: (&str, &str) = ("MOCK_PLUGIN", "none");
const REMOTE: (&str, &str) = ("MOCK_CONTEXT", "ssh://engine.invalid");

const KEPT: (&str, &str) = ("MOCK_VOLUMES", "axolotl_registry_data");

type Variables = &'static [(&'static str, &'static str)];

/// A checkout, and a `PATH` on which only the shell's basic tools are real.
struct Computer {
    root: TempDir,
    variables: Variables,
}

impl Computer {
    fn new(mocks: &str, variables: Variables) -> anyhow::Result<Self> {
        let root = tempfile::tempdir()?;
        let (bin, built) = (root.path().join("bin"), root.path().join("mock/release"));
        fs::create_dir(&bin)?;
        fs::create_dir_all(&built)?;
        let path = env::var_os("PATH").context("no PATH")?;
        for tool in ["bash", "dirname", "grep", "sed", "timeout"] {
            let mut places = env::split_paths(&path).map(|directory| directory.join(tool));
            symlink(
                places.find(|file| file.exists()).context(tool)?,
                bin.join(tool),
            )?;
        }
        let program = binaries::repository().join("tests/mocks/program.sh");
        for name in mocks.split(' ') {
            symlink(&program, bin.join(name))?;
        }
        symlink(&program, built.join("axolotl"))?;
        symlink(
            binaries::repository().join("scripts"),
            root.path().join("scripts"),
        )?;
        for socket in ["rootless.sock", "named.sock"] {
            fs::write(root.path().join(socket), "")?;
        }
        Ok(Self { root, variables })
    }

    /// Returns what a command prints, after checking whether it succeeded.
    fn run(&self, command: &mut Command, succeeds: bool) -> anyhow::Result<String> {
        let root = self.root.path();
        let output = command
            .current_dir(root)
            .env("PATH", root.join("bin"))
            .envs(["HOME", "TMPDIR", "CARGO_TARGET_DIR"].map(|name| (name, root)))
            .envs(self.variables.iter().copied())
            .output()?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(
            output.status.success() == succeeds,
            "{}: {text}",
            output.status
        );
        Ok(text)
    }

    fn start(&self, arguments: &[&str], succeeds: bool) -> anyhow::Result<String> {
        let mut script = Command::new(self.root.path().join("scripts/start-auto-scaling.sh"));
        self.run(script.env_clear().args(arguments), succeeds)
    }

    /// Runs the real program, which gets no further than the mock of Compose.
    fn up(&self) -> anyhow::Result<String> {
        let mut program = Command::new(binaries::axolotl()?);
        program
            .args(["up", "--docker"])
            .env_clear()
            .envs(["DOCKER_IMAGE", "REGISTRY_IMAGE"].map(|name| (name, "mock:latest")))
            .env("REGISTRY_PORT", ports::free_port()?.to_string())
            .env("GATEWAY_PORT", ports::free_port()?.to_string());
        self.run(&mut program, false)
    }
}

#[test]
fn the_compose_command_and_docker_socket_are_chosen_to_match_the_docker_installation()
-> anyhow::Result<()> {
    let cases: [(Variables, &str); 6] = [
        (&[], "docker compose mounts rootless.sock"),
        (
            &[NO_PLUGIN, ("MOCK_ENGINE", "25.0.5")],
            "docker-compose mounts rootless.sock",
        ),
        (
            &[NO_PLUGIN, ("MOCK_COMPOSE", "2.26.1")],
            "docker-compose mounts rootless.sock",
        ),
        (
            &[("MOCK_INFO", "Docker Desktop /var/lib/docker")],
            "docker compose mounts /var/run/docker.sock",
        ),
        (
            &[REMOTE, ("DOCKER_HOST", "unix://named.sock")],
            "docker compose mounts named.sock",
        ),
        (
            &[REMOTE, ("DOCKER_SOCKET", "named.sock")],
            "docker compose mounts named.sock",
        ),
    ];
    for (variables, expected) in cases {
        let computer = Computer::new(EVERYTHING, variables)?;
        let text = computer.start(&[], true)?;
        ensure!(
            text.contains("ran axolotl up --docker"),
            "{variables:?}: {text}"
        );
        let text = computer.up()?;
        ensure!(text.contains(expected), "{variables:?}: {text}");
    }
    Ok(())
}

#[test]
fn an_unusable_docker_is_explained_and_processes_are_used() -> anyhow::Result<()> {
    let cases: [(Variables, &str); 4] = [
        (
            &[NO_PLUGIN, ("MOCK_COMPOSE", "none")],
            "Compose is missing; install the package docker-compose-v2",
        ),
        (
            &[(
                "MOCK_INFO",
                "Ubuntu Core 22 /var/snap/docker/common/var-lib-docker",
            )],
            "Docker from the snap",
        ),
        (&[REMOTE], "the engine at ssh://engine.invalid"),
        (
            &[("MOCK_CONTEXT", "unix://gone.sock")],
            "no socket gone.sock",
        ),
    ];
    for (variables, reason) in cases {
        let computer = Computer::new(EVERYTHING, variables)?;
        let text = computer.start(&[], true)?;
        ensure!(
            text.contains(reason) && text.contains("ran axolotl up --detach"),
            "{text}"
        );
        let text = computer.start(&["--docker"], false)?;
        ensure!(
            text.contains(reason) && !text.contains("compiled"),
            "{text}"
        );
        let text = computer.up()?;
        ensure!(text.contains(reason), "{text}");
    }
    Ok(())
}

#[test]
fn with_compose_1_on_a_new_engine_docker_is_used_only_if_requested_or_it_holds_the_chain()
-> anyhow::Result<()> {
    let reason = "1.29.2 cannot recreate containers on Docker 26.0.0";
    let computer = Computer::new(EVERYTHING, &[NO_PLUGIN])?;
    let text = computer.start(&[], true)?;
    ensure!(
        text.contains(reason) && text.contains("ran axolotl up --detach"),
        "{text}"
    );
    let text = computer.up()?;
    ensure!(
        text.contains(reason) && text.contains("docker-compose mounts"),
        "{text}"
    );
    for text in [
        computer.start(&["--docker"], true)?,
        Computer::new(EVERYTHING, &[NO_PLUGIN, KEPT])?.start(&[], true)?,
    ] {
        ensure!(text.contains("ran axolotl up --docker"), "{text}");
    }
    Ok(())
}

#[test]
fn the_start_script_does_not_fall_back_to_processes_while_docker_holds_a_chain()
-> anyhow::Result<()> {
    let computer = Computer::new(EVERYTHING, &[REMOTE, KEPT])?;
    let text = computer.start(&[], false)?;
    ensure!(text.contains("Docker holds the data of a chain"), "{text}");
    let text = computer.start(&["--local"], true)?;
    ensure!(text.contains("ran axolotl up --detach"), "{text}");
    Ok(())
}

#[test]
fn missing_tools_are_named_before_compiling() -> anyhow::Result<()> {
    for (present, missing, remedy) in [
        (
            "apt-get perl",
            "cc make",
            "apt-get install build-essential perl",
        ),
        ("dnf cc make", "perl", "dnf install gcc make perl"),
        ("zypper cc perl", "make", "zypper install gcc make perl"),
        ("pacman", "cc make perl", "pacman -S gcc make perl"),
    ] {
        let text = Computer::new(&format!("cargo rustc {present}"), &[])?.start(&[], false)?;
        ensure!(text.contains(&format!("build: {missing}\n")), "{text}");
        ensure!(
            text.contains(remedy) && !text.contains("compiled"),
            "{text}"
        );
    }
    Ok(())
}

#[test]
fn the_start_script_changes_compiler_flags_only_if_static_glibc_is_missing() -> anyhow::Result<()> {
    let cases: [(Variables, &str); 3] = [
        (&[], "the default flags"),
        (&[("MOCK_LIBC", "libc.a")], "-C target-feature=-crt-static"),
        (&[("MOCK_LIBC", "libc.a"), ("RUSTFLAGS", "-g")], "-g"),
    ];
    for (variables, flags) in cases {
        let text = Computer::new(EVERYTHING, variables)?.start(&["--local"], true)?;
        ensure!(text.contains(&format!("compiled with {flags}\n")), "{text}");
    }
    Ok(())
}
