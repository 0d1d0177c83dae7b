//! Properties of a setting that its type does not show: `#[arg(long, env = "NAME", add = Security)]`.
//!
//! A setting is a path if its field is a `PathBuf`.

use clap::builder::ArgExt;

/// Names a file that the role reads, and that a launcher must therefore deliver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InputFileMark {
    /// The user provides the file.
    File,
    /// The registry creates the file if it is missing.
    OrCreated,
    /// The role reloads the file, so a new content needs no restart.
    Reloaded,
}

/// The setting protects something. If it cannot take effect, the start is refused.
#[derive(Clone, Copy, Debug)]
pub struct SecurityMark;

/// The value is never shown.
#[derive(Clone, Copy, Debug)]
pub struct SecretMark;

/// An empty flag is refused instead of counting as unset, because it usually comes from a shell
/// variable without a value.
#[derive(Clone, Copy, Debug)]
pub struct NonEmptyMark;

/// A path for which `-` means standard input. Commands refuse `-` for any other path.
#[derive(Clone, Copy, Debug)]
pub struct AcceptsStdinMark;

/// How nodes that a registry starts get a node setting. Without this mark they inherit it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ManagedNodeMark {
    /// The registry chooses the value for each node.
    PerNode,
    /// Nodes get the setting only from `[node]` or `NODE_ENV`. A value that is given to all roles
    /// is meant for another role, or describes one machine.
    OnRequest,
}

/// Why a launcher cannot apply the setting.
#[derive(Clone, Copy, Debug)]
pub struct UnusedByLauncherMark {
    /// Why `axolotl up` cannot apply the setting to local processes. `None` if it can.
    pub reason_with_processes: Option<&'static str>,
    /// Why the Compose file cannot apply the setting. `None` if it can.
    pub reason_with_compose: Option<&'static str>,
}

impl UnusedByLauncherMark {
    /// A setting of the Docker runtime.
    pub const WITHOUT_DOCKER: Self = Self::with_processes("it applies with --docker only");
    /// A setting of the process runtime.
    pub const WITH_DOCKER: Self = Self::with_compose("it applies to processes only");
    /// A setting of the Kubernetes runtime.
    pub const KUBERNETES: Self = Self::always("it applies on Kubernetes only");
    /// A setting of registry replicas.
    pub const REPLICAS: Self =
        Self::always("replicas run on several machines, with `axolotl registry serve` or Helm");
    /// A data directory.
    pub const DIRECTORY: Self = Self::always("the chain lives in AXOLOTL_HOME, or in volumes");
    /// A setting that connects the parts of a chain.
    pub const WIRING: Self = Self::always("the chain uses its own");
    /// A setting that opens a port to other machines.
    pub const LISTENER: Self = Self::with_compose(
        "the Compose file publishes its ports on 127.0.0.1; change that in an override file",
    );
    /// A setting that needs a change to the container beyond a variable.
    pub const NEEDS_OVERRIDE: Self = Self::with_compose(
        "the Compose file does not pass it on; set it for the registry in an override file",
    );
    /// A setting of the Docker runtime that the Compose file decides.
    pub const ENGINE: Self = Self::WITHOUT_DOCKER.unless_overridden();

    /// Returns the mark of a setting that no launcher applies.
    pub const fn always(why: &'static str) -> Self {
        Self {
            reason_with_processes: Some(why),
            reason_with_compose: Some(why),
        }
    }

    /// Returns the mark of a setting that only the Compose file applies.
    pub const fn with_processes(why: &'static str) -> Self {
        Self {
            reason_with_processes: Some(why),
            reason_with_compose: None,
        }
    }

    const fn with_compose(why: &'static str) -> Self {
        Self {
            reason_with_processes: None,
            reason_with_compose: Some(why),
        }
    }

    /// Returns this mark, changed to say that the setting needs an override file with Compose.
    #[must_use]
    pub const fn unless_overridden(self) -> Self {
        Self {
            reason_with_compose: Self::NEEDS_OVERRIDE.reason_with_compose,
            ..self
        }
    }
}

/// Another program has a variable of this name, so it is no mistake if the variable has no effect
/// here.
#[derive(Clone, Copy, Debug)]
pub struct ForeignVariableMark;

/// The Helm chart sets the setting from the chart value with this path. An empty path means that
/// the chart chooses the value itself.
#[derive(Clone, Copy, Debug)]
pub struct HelmValueMark(pub &'static str);

impl ArgExt for InputFileMark {}
impl ArgExt for SecurityMark {}
impl ArgExt for SecretMark {}
impl ArgExt for NonEmptyMark {}
impl ArgExt for AcceptsStdinMark {}
impl ArgExt for ManagedNodeMark {}
impl ArgExt for UnusedByLauncherMark {}
impl ArgExt for ForeignVariableMark {}
impl ArgExt for HelmValueMark {}
