//! Pythons with the packages of `requirements.txt` in `tests/clients`, its `ape_project`, `tests/conformance` and
//! `tests/kubernetes`.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context, ensure};
use tokio::{process::Command, sync::OnceCell};

use crate::{binaries, setup::lock};

/// Timeout for the installation of packages.
const INSTALL: Duration = Duration::from_mins(10);

/// The distribution's interpreter. One from pyenv lacks profile-guided optimisation, and takes a quarter more time.
const PYTHON: &str = "/usr/bin/python3";
/// Runs at each start of an interpreter. By default it spends a tenth of its time collecting garbage.
const STARTUP: &str = "import gc; gc.set_threshold(50_000, 20, 100)\n";

static ENVIRONMENT: OnceCell<PathBuf> = OnceCell::const_new();
static APE: OnceCell<PathBuf> = OnceCell::const_new();
static CONFORMANCE: OnceCell<PathBuf> = OnceCell::const_new();
static KUBERNETES: OnceCell<PathBuf> = OnceCell::const_new();

/// Runs a command to its end; what it prints goes where the test's output goes.
///
/// # Errors
/// When it fails, or does not end.
pub async fn run(what: &str, command: &mut Command, limit: Duration) -> anyhow::Result<()> {
    let mut child = command
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("{what}: it cannot be started"))?;
    let ended = tokio::time::timeout(limit, child.wait()).await;
    let status = ended.with_context(|| format!("{what}: not done after {limit:?}"))??;
    ensure!(status.success(), "{what}: {status}");
    Ok(())
}

/// Directory of the tests in Python.
pub fn clients() -> PathBuf {
    binaries::repository().join("tests").join("clients")
}

/// Directory of the contracts and tests of Ape.
pub fn ape_project() -> PathBuf {
    clients().join("ape_project")
}

/// Directory of the tests that compare the chain with Ethereum's specifications.
pub fn conformance() -> PathBuf {
    binaries::repository().join("tests").join("conformance")
}

/// Directory of the tests of manifests, and of the cluster that they are tried on.
pub fn kubernetes() -> PathBuf {
    binaries::repository().join("tests").join("kubernetes")
}

/// A virtual environment with the packages of clients, kept beside the built programs and made again when the
/// requirements change.
///
/// # Errors
/// When they cannot be installed.
pub async fn environment() -> anyhow::Result<PathBuf> {
    let made = ENVIRONMENT.get_or_try_init(|| make("clients-venv", clients()));
    Ok(made.await?.clone())
}

/// The same for the packages of [`ape_project`], which do not go together with those of clients.
///
/// # Errors
/// When they cannot be installed.
pub async fn ape_environment() -> anyhow::Result<PathBuf> {
    let made = APE.get_or_try_init(|| make("ape-venv", ape_project()));
    Ok(made.await?.clone())
}

/// The same for the packages of [`conformance`], which do not go together with those of clients.
///
/// # Errors
/// When they cannot be installed.
pub async fn conformance_environment() -> anyhow::Result<PathBuf> {
    let made = CONFORMANCE.get_or_try_init(|| make("conformance-venv", conformance()));
    Ok(made.await?.clone())
}

/// The same for the packages of [`kubernetes`], `kubectl` among them.
///
/// # Errors
/// When they cannot be installed.
pub async fn kubernetes_environment() -> anyhow::Result<PathBuf> {
    let made = KUBERNETES.get_or_try_init(|| make("kubernetes-venv", kubernetes()));
    Ok(made.await?.clone())
}

/// pytest on a file or directory of tests, which find the modules of `tests/clients`.
pub fn pytest(environment: &Path, tests: &Path) -> Command {
    let mut pytest = Command::new(environment.join("bin/python"));
    pytest
        .args(["-m", "pytest", "-q", "-p", "no:cacheprovider"])
        .arg(tests)
        .current_dir(clients())
        .env("PYTHONPATH", clients())
        .env("PATH", path_with(environment));
    pytest
}

/// The search path with the environment's programs (vyper, schemathesis) first.
fn path_with(environment: &Path) -> OsString {
    let mut path = environment.join("bin").into_os_string();
    path.push(":");
    path.push(std::env::var_os("PATH").unwrap_or_default());
    path
}

async fn make(name: &str, tests: PathBuf) -> anyhow::Result<PathBuf> {
    // Test programs run side by side, and one would clear what the other installs.
    let _lock = lock(name).await?;
    let directory = binaries::directory()?.join(name);
    let requirements = tests.join("requirements.txt");
    let wanted = std::fs::read_to_string(&requirements)
        .with_context(|| format!("reading {}", requirements.display()))?;
    // Its scripts name their interpreter by an absolute path, so an environment that was moved is made again.
    let wanted = format!("# {} {PYTHON}\n# {STARTUP}{wanted}", directory.display());
    let installed = directory.join("installed.txt");
    if std::fs::read_to_string(&installed).is_ok_and(|text| text == wanted) {
        return Ok(directory);
    }
    let mut venv = Command::new(PYTHON);
    venv.args(["-m", "venv", "--clear"]).arg(&directory);
    run("python3 -m venv", &mut venv, INSTALL).await?;
    for version in std::fs::read_dir(directory.join("lib"))? {
        std::fs::write(version?.path().join("site-packages/gc.pth"), STARTUP)?;
    }
    let mut pip = Command::new(directory.join("bin/python"));
    // The tests import a small part of the modules, and compile those on first use.
    pip.args(["-m", "pip", "install", "--quiet", "--no-compile"])
        .args(["--disable-pip-version-check", "--requirement"])
        .arg(&requirements);
    run("pip install", &mut pip, INSTALL).await?;
    std::fs::write(&installed, wanted)?;
    Ok(directory)
}
