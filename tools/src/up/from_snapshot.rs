//! `axolotl up --from-snapshot`: fills an empty home with new validators that continue a lost chain (decision 20).
//!
//! Nodes and registry are prepared in a staging directory and moved into place at the end, the registry last. Once the
//! restart record is signed, a repeated command resumes with the same keys, so approvals of the record stay valid.

use std::{
    fs,
    path::{Path, PathBuf, absolute},
};

use anyhow::{Context, bail, ensure};
use axolotl_client::{
    output::{self, Usage},
    password::PasswordArgs,
};
use axolotl_common::{
    Appointment, Hash, KeyPair, Member, NodeId, SignedRecord, key_file,
    recovery::{RestartFault, check_restart},
};
use axolotl_service::{
    password::{Password, of_keys},
    user_file,
};
use axolotl_settings as settings;
use axolotl_storage::files::{create_private_dir, remove_if_there, sync_dir, write_atomic};
use clap::Args;
use zeroize::Zeroizing;

use super::{
    UpArgs,
    home::{Description, Home, STAGING},
    members::{self, Role},
    old_site, services,
};
use crate::{
    backup::archive::{self, Archive},
    keys::KeyPasswordArgs,
    snapshot::{
        self, Verified,
        restart::{self, Restart, read_json},
    },
};

/// Name of the restart record in the staging directory.
const RECORD: &str = "restart.json";

/// What a restart leaves behind, and how to get it back.
const NOT_RESTORED: &str = "warning: a snapshot holds the chain, but not the rest of the old site. Set again what you need:
  settings, TLS and access tokens          --config FILE; without it, the ports are open to this machine's users
  spares                                   axolotl up --spares N
  observers                                axolotl scale --observers N
  issued tokens and approvals              axolotl registry tokens create, and nodes approve
  old state, traces and address history    add an archive observer (docs/backup.md)";

/// Arguments of a restart from a snapshot.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Restart from a snapshot")]
pub(super) struct FromSnapshotArgs {
    /// Restart a chain after losing all validators, with new keys and an empty home: from a directory of `axolotl backup`, or
    /// from a snapshot file with its genesis.json as --genesis.
    #[arg(long, value_name = "PATH")]
    pub(super) from_snapshot: Option<PathBuf>,
    /// File whose first line is the password of the backup [default: BACKUP_PASSWORD_FILE, or a prompt].
    #[arg(
        long,
        value_name = "FILE",
        requires = "from_snapshot",
        conflicts_with = "authority_key"
    )]
    password_file: Option<PathBuf>,
    /// File with the authority key of the chain, unless the backup has it; KEY_PASSWORD_FILE decrypts it.
    #[arg(long, value_name = "FILE", requires = "from_snapshot")]
    authority_key: Option<PathBuf>,
    /// Appointment of the authority key, if it is not the one in the genesis.
    #[arg(long, value_name = "FILE", requires = "from_snapshot")]
    appointment: Option<PathBuf>,
    /// JSON-RPC address of an old validator or gateway; repeat for each. The restart is refused while any of them
    /// responds.
    #[arg(long, value_name = "URL", requires = "from_snapshot")]
    old_node: Vec<String>,
    /// Number of the new epoch. A second restart from one snapshot needs one above the last that the first reached.
    #[arg(long, value_name = "N", requires = "from_snapshot")]
    epoch: Option<u64>,
    /// Accept the loss of all blocks after the snapshot.
    #[arg(long, requires = "from_snapshot")]
    accept_data_loss: bool,
}

/// Prepares the home, if a snapshot was named. The caller holds its lock.
///
/// # Errors
/// When the restart is refused or lacks approvals, or the home holds an unfinished restart and none was asked for.
pub(super) async fn prepare(home: &Home, args: &UpArgs) -> anyhow::Result<()> {
    let staging = home.join(STAGING);
    let Some(path) = &args.restart.from_snapshot else {
        ensure!(
            !staging.exists() || home.has_store(),
            "{0} holds an unfinished restart: repeat `axolotl up --from-snapshot …`, or discard it with `axolotl down --wipe \
             --home {0}`",
            home.quoted()
        );
        return Ok(());
    };
    let backup = path.is_dir().then(|| Archive::at(path));
    let (snapshot, genesis) = match (&backup, &args.genesis) {
        (Some(backup), _) => {
            backup.check_finished()?;
            (backup.file(archive::CHAIN), backup.file(archive::GENESIS))
        }
        (None, Some(genesis)) if path.is_file() => (path.clone(), genesis.into()),
        (None, _) => bail!(Usage(format!(
            "--from-snapshot {}: expected a directory that `axolotl backup` wrote, or a regular file that `axolotl snapshot \
             export` wrote, with --genesis and --authority-key",
            path.display()
        ))),
    };
    let site = NewSite {
        home,
        args,
        backup,
        snapshot: &snapshot,
        genesis: &genesis,
        staging,
    };
    site.prepare().await
}

struct NewSite<'a> {
    home: &'a Home,
    args: &'a UpArgs,
    backup: Option<Archive>,
    snapshot: &'a Path,
    genesis: &'a Path,
    staging: PathBuf,
}

/// The key that signs the restart.
struct Signer {
    key: KeyPair,
    appointment: Option<Appointment>,
    /// What the new registry encrypts the key with.
    password: Option<Password>,
}

impl NewSite<'_> {
    async fn prepare(&self) -> anyhow::Result<()> {
        let (args, options) = (self.args, &self.args.restart);
        self.check_home()?;
        let signer = self.signer()?;
        args.note(&format!("Verifying {} …", self.snapshot.display()));
        let verified = snapshot::verify(self.genesis, self.snapshot)?;
        restart::check_authority(&verified.spec, &signer.key, signer.appointment.as_ref())?;
        let genesis = verified.spec.chain.genesis;
        old_site::ensure_gone(genesis, &options.old_node).await?;
        if options.old_node.is_empty() {
            output::note(
                "warning: only this machine's processes were checked for old validators; name others with --old-node",
            );
        }
        restart::confirm_loss(options.accept_data_loss, verified.contents.height)?;
        for role in Role::SERVICES {
            services::check_port(args, role)?;
        }

        let record = self.staging.join(RECORD);
        if !record.exists() {
            let staged = self.stage(&verified, &signer).await;
            // Nothing is signed yet. The next run removes whatever stays.
            staged.inspect_err(|_| drop(fs::remove_dir_all(&self.staging)))?;
        }
        let signed: SignedRecord = read_json(&record)?;
        self.check_record(&verified, &signed)?;
        // The imports may have taken hours.
        old_site::ensure_gone(genesis, &options.old_node).await?;
        self.install(&signed, &signer).await?;
        output::note(&format!(
            "The chain continues above block {} in epoch {}. Take new backups, and wipe old disks that reappear.",
            signed.record.base_height, signed.record.number
        ));
        output::note(NOT_RESTORED);
        Ok(())
    }

    fn check_home(&self) -> anyhow::Result<()> {
        let home = self.home;
        // An interrupted run may have moved its nodes into place already.
        let is_moved = self.staging.join(RECORD).exists() && !self.staging.join("nodes").exists();
        let has_nodes = home.join("nodes").exists() && !is_moved;
        ensure!(
            !has_nodes && !home.join("registry").exists() && members::of(home).is_empty(),
            "{0} already holds a chain. Try `axolotl up --home {0}` first, which loses nothing. To restart from the snapshot \
             anyway, stop that chain with `axolotl down` and choose another --home",
            home.quoted()
        );
        Ok(())
    }

    /// Reads the authority key: first, so that a wrong password fails before the long steps.
    fn signer(&self) -> anyhow::Result<Signer> {
        let options = &self.args.restart;
        let setting = |name| {
            self.args
                .plan
                .text(settings::Role::Registry, name)
                .map(Path::new)
        };
        let password = of_keys(setting("KEY_PASSWORD_FILE"))?;
        let (key, appointment) = match (&options.authority_key, &self.backup) {
            (Some(file), _) => {
                let name = || file.display().to_string();
                let text = Zeroizing::new(user_file::read(file).with_context(name)?);
                let password = password.as_ref().map(|password| password.as_str());
                (key_file::read(&text, password).with_context(name)?, None)
            }
            (None, Some(backup)) => {
                let file = options.password_file.as_deref();
                let source = PasswordArgs {
                    password_file: file.or(setting("BACKUP_PASSWORD_FILE")).map(Path::to_owned),
                    password_fd: None,
                };
                let (key, appointment) = backup.authority(&source.existing("the backup")?)?;
                let absent = "the backup has no authority key, since AUTHORITY_COMMAND signed; name it with --authority-key";
                (key.context(absent)?, appointment)
            }
            (None, None) => bail!(Usage("a snapshot file needs --authority-key".to_owned())),
        };
        let named = options.appointment.as_deref().map(read_json).transpose()?;
        Ok(Signer {
            key,
            appointment: named.or(appointment),
            password,
        })
    }

    /// Returns the password that the registry will pass to its nodes.
    fn node_password(&self) -> KeyPasswordArgs {
        let file = self
            .args
            .plan
            .text(settings::Role::Node, "KEY_PASSWORD_FILE");
        KeyPasswordArgs {
            key_password_file: file.map(PathBuf::from),
        }
    }

    fn data_dir(&self, node: &NodeId) -> PathBuf {
        self.staging.join(format!("nodes/{node}/data"))
    }

    /// Imports the snapshot for each new validator, and signs the record that names them.
    async fn stage(&self, verified: &Verified, signer: &Signer) -> anyhow::Result<()> {
        if self.staging.exists() {
            fs::remove_dir_all(&self.staging)
                .with_context(|| self.staging.display().to_string())?;
        }
        let count = self.args.nodes.map_or(verified.validators(), usize::from);
        let password = self.node_password();
        let mut validators = Vec::new();
        for node_id in (1..).map(NodeId::numbered).take(count) {
            self.args.note(&format!("Importing into {node_id} …"));
            let data = self.data_dir(&node_id);
            create_private_dir(&data)?;
            sync_dir(&self.staging.join("nodes"))?;
            let (_, identity) =
                snapshot::import_into(&data, self.genesis, self.snapshot, &password)?;
            validators.push(Member {
                node_id,
                public_key: identity.public_key,
                volume_id: identity.volume_id,
            });
            // Lets Ctrl-C take effect.
            tokio::task::yield_now().await;
        }
        let chain = restart::read_chain(&self.data_dir(&NodeId::numbered(1)), &password)?;
        let restart = Restart {
            endorsements: Vec::new(),
            validators,
            epoch: self.args.restart.epoch,
            appointment: signer.appointment.clone(),
        };
        let text = serde_json::to_vec_pretty(&restart.sign(&chain, &signer.key)?)?;
        Ok(write_atomic(&self.staging.join(RECORD), &text)?)
    }

    /// Checks that the staged record is the one asked for, and has its approvals.
    fn check_record(&self, verified: &Verified, signed: &SignedRecord) -> anyhow::Result<()> {
        let (record, spec, home) = (&signed.record, &verified.spec, self.home.quoted());
        let (nodes, epoch) = (self.args.nodes, self.args.restart.epoch);
        let base = record.handover.as_ref().map(|handover| handover.base);
        ensure!(
            base == Some(Hash(verified.contents.block.0))
                && nodes.is_none_or(|nodes| usize::from(nodes) == record.members.len())
                && epoch.is_none_or(|epoch| epoch == record.number.0),
            "{home} holds an unfinished restart with another snapshot, --nodes or --epoch. Repeat that command, or discard \
             it with `axolotl down --wipe --home {home}`"
        );
        match (
            check_restart(&spec.chain, &spec.authorities, signed),
            &spec.authorities.offline,
        ) {
            (Err(RestartFault::NotApproved), Some(offline)) => bail!(
                "the restart needs the approval of {} offline keys, and has {}. Each holder runs:\n  axolotl authority \
                 approve-restart --genesis {} --key KEY --file {home}/{STAGING}/{RECORD}\nThen repeat this command",
                offline.threshold,
                signed.approvals.len(),
                self.genesis.display()
            ),
            (checked, _) => Ok(checked?),
        }
    }

    /// Puts the record into force, and moves everything into the home. Each step can be repeated.
    async fn install(&self, signed: &SignedRecord, signer: &Signer) -> anyhow::Result<()> {
        let (home, validators) = (self.home, &signed.record.members);
        let publish = |name: &str| {
            fs::rename(self.staging.join(name), home.join(name))
                .with_context(|| home.join(name).display().to_string())?;
            anyhow::Ok(sync_dir(home.path())?)
        };
        self.adopt(signer).await?;
        if self.staging.join("nodes").exists() {
            for validator in validators {
                let data = self.data_dir(&validator.node_id);
                restart::activate(&data, &self.node_password(), signed)?;
            }
            publish("nodes")?;
        }
        home.describe(&Description {
            nodes: validators.len(),
            spares: self.args.spares,
            registry_port: self.args.registry_port,
            port: self.args.port,
            detached: self.args.detach,
        })?;
        publish("registry")?;
        fs::remove_dir_all(&self.staging).with_context(|| self.staging.display().to_string())
    }

    /// Has the registry create its store.
    async fn adopt(&self, signer: &Signer) -> anyhow::Result<()> {
        let (data, record) = (self.staging.join("registry"), self.staging.join(RECORD));
        create_private_dir(&data)?;
        let launch = services::in_home(
            self.home,
            self.args,
            settings::Role::Registry,
            &["registry", "adopt"],
        )?;
        let mut command = launch.command();
        let [key, appointment] =
            ["authority_key", "appointment.json"].map(|name| self.staging.join(name));
        if let Some(appointed) = &signer.appointment {
            write_atomic(&appointment, &serde_json::to_vec(appointed)?)?;
        }
        let appointment = signer.appointment.as_ref().map(|_| appointment.as_path());
        let paths = [
            ("--data-dir", data.as_path()),
            ("--restart", record.as_path()),
            ("--genesis", self.genesis),
            ("--authority-key", key.as_path()),
        ];
        let appointment = appointment.map(|file| ("--appointment", file));
        for (flag, path) in paths.into_iter().chain(appointment) {
            command.arg(flag).arg(absolute(path)?);
        }
        let password = signer.password.as_ref().map(|password| password.as_str());
        write_atomic(&key, key_file::write(&signer.key, password).as_bytes())?;
        let output = command.kill_on_drop(true).output().await;
        remove_if_there(&key)?;
        let output = output?;
        ensure!(
            output.status.success(),
            "creating the registry: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
        Ok(())
    }
}
