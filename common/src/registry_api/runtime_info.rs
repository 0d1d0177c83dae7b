//! The process, container or pod in which the registry runs a node.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The process, container or pod in which the registry runs a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum RuntimeInfo {
    /// A child process of the registry.
    Process {
        /// Process id.
        pid: u32,
    },
    /// A Docker container.
    Docker {
        /// Name of the container.
        container: String,
    },
    /// A pod of a Kubernetes cluster.
    Kubernetes {
        /// Name of the pod.
        pod: String,
    },
}

impl fmt::Display for RuntimeInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Process { pid } => write!(f, "pid {pid}"),
            Self::Docker { container } => write!(f, "container {container}"),
            Self::Kubernetes { pod } => write!(f, "pod {pod}"),
        }
    }
}
