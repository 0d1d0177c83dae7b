//! The procedures that differ between deployments. Advice names no command that would not work where it is read.

use serde::Serialize;

/// Who runs the nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Platform {
    /// The registry, as processes.
    #[default]
    Processes,
    /// The registry, as Docker containers.
    Docker,
    /// The registry, as pods.
    Kubernetes,
    /// The playbooks, or operators by hand.
    Machines,
}

impl Platform {
    /// How to restore the chain from its disks and its backup.
    pub(crate) fn restore(self) -> &'static str {
        match self {
            Self::Processes => "run `axolotl restore --dry-run`",
            Self::Docker => "run `axolotl restore --docker --dry-run`",
            Self::Kubernetes => "follow \"In an outage\" in docs/kubernetes.md",
            Self::Machines => "use restore.yml, or follow docs/disasters.md",
        }
    }

    /// How to delete a chain.
    pub(crate) fn wipe(self) -> &'static str {
        match self {
            Self::Processes => {
                "run `axolotl down --wipe` (in a checkout: `./scripts/stop-auto-scaling.sh --wipe`)"
            }
            // The program does not run on macOS and Windows.
            Self::Docker => {
                "run `axolotl down --docker --wipe`. With Docker alone: `docker compose stop registry`, `docker rm -f` and \
                 `docker volume rm` for all that has the label org.axolotl.network, then `docker compose down -v` \
                 (docs/install.md, \"Delete a chain\")"
            }
            Self::Kubernetes => "delete the nodes' pods and claims",
            Self::Machines => "stop the nodes and delete their data directories",
        }
    }

    /// How to restart nodes without their being replaced.
    pub(crate) fn restart(self) -> &'static str {
        match self {
            Self::Processes => "with SIGKILL, or restart the chain with `axolotl down` and `up`",
            Self::Docker => {
                "with SIGKILL, or restart the chain with `axolotl down --docker` and `up --docker`"
            }
            Self::Kubernetes => "with `kubectl delete pod`",
            Self::Machines => "on their machines",
        }
    }

    /// How to start a stopped node.
    pub(crate) fn start(self) -> &'static str {
        match self {
            Self::Processes | Self::Docker => {
                "`axolotl nodes start NODE`, or on their own machines"
            }
            Self::Kubernetes => "`axolotl nodes start NODE`, once their hosts are back",
            Self::Machines => "switch their machines on, and start their services",
        }
    }
}
