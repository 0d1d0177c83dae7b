//! Properties of a setting that its type does not show: `#[arg(long, env = "NAME", add = Security)]`.
//!
//! A setting is a path if its field is a `PathBuf`.

use clap::builder::ArgExt;

/// Names a file that the role reads, and that a launcher must therefore deliver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Input {
    /// The user provides the file.
    File,
    /// The registry creates the file if it is missing.
    OrCreated,
    /// The role reloads the file, so a new content needs no restart.
    Reloaded,
}

/// Protects something. A start is refused rather than made without it.
#[derive(Clone, Copy, Debug)]
pub struct Security;

/// The value is never shown.
#[derive(Clone, Copy, Debug)]
pub struct Secret;

/// An empty flag is refused instead of counting as unset: it usually is a shell variable without a value.
#[derive(Clone, Copy, Debug)]
pub struct NonEmpty;

/// A path for which `-` means standard input. Commands refuse `-` for any other path.
#[derive(Clone, Copy, Debug)]
pub struct Stdin;

/// How nodes that a registry starts get a node setting. Without this mark they inherit it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Managed {
    /// The registry chooses the value for each node.
    PerNode,
    /// Only from `[node]` or `NODE_ENV`. Given to all roles, it is meant for another one, or describes one machine.
    OnRequest,
}

/// Why a launcher cannot apply the setting.
#[derive(Clone, Copy, Debug)]
pub struct Unused {
    /// The reason of `axolotl up`.
    pub processes: Option<&'static str>,
    /// The reason of the Compose file.
    pub compose: Option<&'static str>,
}

impl Unused {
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
    /// It connects the parts of a chain.
    pub const WIRING: Self = Self::always("the chain uses its own");
    /// It opens a port to other machines.
    pub const LISTENER: Self = Self::with_compose(
        "the Compose file publishes its ports on 127.0.0.1; change that in an override file",
    );
    /// It needs more of the container than a variable.
    pub const NEEDS_OVERRIDE: Self = Self::with_compose(
        "the Compose file does not pass it on; set it for the registry in an override file",
    );
    /// A setting of the Docker runtime that the Compose file decides.
    pub const ENGINE: Self = Self::WITHOUT_DOCKER.unless_overridden();

    /// No launcher applies it.
    pub const fn always(why: &'static str) -> Self {
        Self {
            processes: Some(why),
            compose: Some(why),
        }
    }

    /// Only the Compose file applies it.
    pub const fn with_processes(why: &'static str) -> Self {
        Self {
            processes: Some(why),
            compose: None,
        }
    }

    const fn with_compose(why: &'static str) -> Self {
        Self {
            processes: None,
            compose: Some(why),
        }
    }

    /// With Compose, it takes an override file.
    #[must_use]
    pub const fn unless_overridden(self) -> Self {
        Self {
            compose: Self::NEEDS_OVERRIDE.compose,
            ..self
        }
    }
}

/// Another program has a variable of this name, so it is no mistake if the variable has no effect here.
#[derive(Clone, Copy, Debug)]
pub struct Foreign;

/// The Helm chart sets it: from the value with this path, or by itself if the path is empty.
#[derive(Clone, Copy, Debug)]
pub struct Chart(pub &'static str);

impl ArgExt for Input {}
impl ArgExt for Security {}
impl ArgExt for Secret {}
impl ArgExt for NonEmpty {}
impl ArgExt for Stdin {}
impl ArgExt for Managed {}
impl ArgExt for Unused {}
impl ArgExt for Foreign {}
impl ArgExt for Chart {}
