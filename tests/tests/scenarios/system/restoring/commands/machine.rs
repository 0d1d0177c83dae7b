//! A node that the operator starts by hand.

use std::fs;

use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_storage::{DataDir, data_dir::VolumeIdentity};
use axolotl_tests::{cluster::CALL, ports::free_port};

use super::{host::Host, world::World};

pub(super) const JOIN_TOKEN: &str = "chain/registry/join_token";

pub(super) struct Machine {
    /// The name of its job. Labels return after a restore.
    pub(super) name: String,
    pub(super) label: String,
    pub(super) disk: String,
    pub(super) identity: VolumeIdentity,
    pub(super) client: JsonRpcClient,
    /// The number of its owner, on a chain with owners.
    pub(super) owner: Option<usize>,
    variables: String,
}

impl Machine {
    /// Returns a machine, with ports of its own, for a data directory that exists.
    pub(super) fn with_disk(
        world: &mut World,
        label: &str,
        disk: &str,
        settings: &str,
    ) -> anyhow::Result<Self> {
        let name = world.unused_name("machine");
        let host = &world.site.host;
        let rpc_port = free_port()?;
        let variables = format!(
            "NODE_ID={label} DATA_DIR={disk} REGISTRY_URL={} PORT={} HTTP_PORT={} \
             RPC_PORT={rpc_port} {settings}",
            host.shell.0.registry_url(),
            free_port()?,
            free_port()?,
        );

        Ok(Self {
            name,
            label: label.to_owned(),
            disk: disk.to_owned(),
            identity: DataDir::identity(&host.path(disk))?,
            client: JsonRpcClient::new(&format!("http://127.0.0.1:{rpc_port}"), CALL)?,
            owner: None,
            variables,
        })
    }

    /// Returns the machine of a label's data directory in the home. It joins by the endorsement of
    /// its owner, or else with the join token.
    pub(super) fn of_site(
        world: &mut World,
        label: &str,
        owner: Option<usize>,
        settings: &str,
    ) -> anyhow::Result<Self> {
        let settings = match owner {
            Some(_) => settings.to_owned(),
            None => format!("{settings} JOIN_TOKEN_FILE={JOIN_TOKEN}"),
        };
        let machine = Self::with_disk(world, label, &disk_of(label), &settings)?;
        Ok(Self { owner, ..machine })
    }

    /// Starts its node, unless that runs.
    pub(super) fn start(&self, host: &mut Host, backfill: &str) -> anyhow::Result<()> {
        if host.runs(&self.name) {
            return Ok(());
        }
        host.start_service(&self.name, &format!("{} {backfill} node", self.variables))
    }

    /// Returns the node as endorsements and restart records name it.
    pub(super) fn description(&self) -> String {
        let VolumeIdentity {
            public_key,
            volume_id,
        } = &self.identity;
        format!("{},{public_key},{volume_id}", self.label)
    }
}

/// Returns the data directory of a label in the home.
pub(super) fn disk_of(label: &str) -> String {
    format!("chain/nodes/{label}/data")
}

/// Returns a label that no machine has had, and creates the parent of its data directory.
pub(super) fn new_label(world: &mut World) -> anyhow::Result<String> {
    // The labels that a restore gives are lower than these.
    let label = world.unused_name("node1");
    fs::create_dir_all(world.site.host.path(&format!("chain/nodes/{label}")))?;
    Ok(label)
}

/// Returns the line with which an owner signs something.
pub(super) fn as_owner(owner: usize, arguments: &str) -> String {
    format!("owner {arguments} --key org{owner}.key --genesis genesis.json")
}
