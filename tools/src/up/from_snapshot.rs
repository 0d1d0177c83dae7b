//! `axolotl up --from-snapshot`: fills an empty home with new validators that continue a lost chain (decision 20).

use std::path::PathBuf;

use anyhow::{bail, ensure};
use axolotl_client::{
    output::{self, Usage},
    password::PasswordArgs,
};
use axolotl_common::Hash;
use axolotl_registry::signing::AuthorityKey;
use axolotl_settings as settings;
use clap::Args;

use super::{
    UpArgs,
    new_site::{self, NewSite, Signer},
    old_site, services,
    staging::Staging,
};
use crate::{
    backup::single::{self, Single},
    local::{
        home::Home,
        members::{self, Role},
    },
    snapshot::{
        self,
        restart::{self, read_json},
    },
};

/// What a restart leaves behind, and how to get it back.
const NOT_RESTORED: &str = "warning: a snapshot holds the chain, but not the rest of the old site. `axolotl restore` brings more back from a backup. Or set again:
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
    /// File with the authority key of the chain, unless the backup has it or AUTHORITY_COMMAND signs; KEY_PASSWORD_FILE decrypts it.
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
    let staging = Staging::of(&args.site)?;
    let Some(path) = &args.restart.from_snapshot else {
        return staging.check_absent(home.has_store());
    };
    if staging.is_ready() {
        return staging.publish(home, args);
    }
    let backup = path.is_dir().then(|| Single::at(path));
    let (snapshot, genesis) = match (&backup, &args.genesis) {
        (Some(backup), _) => {
            backup.check_finished()?;
            (backup.file(single::CHAIN), backup.file(single::GENESIS))
        }
        (None, Some(genesis)) if path.is_file() => (path.clone(), genesis.into()),
        (None, _) => bail!(Usage(format!(
            "--from-snapshot {}: expected a directory that `axolotl backup` wrote, or a regular file that `axolotl snapshot \
             export` wrote, with --genesis and --authority-key",
            path.display()
        ))),
    };
    let options = &args.restart;
    check_home(home)?;
    let signer = signer(args, backup.as_ref()).await?;
    args.note(&format!("Verifying {} …", snapshot.display()));
    let verified = snapshot::verify(&genesis, &snapshot)?;
    verified.check_authority(signer.key.public(), signer.appointment.as_ref())?;
    old_site::ensure_gone(verified.spec.chain.genesis, &options.old_node).await?;
    old_site::warn_if_unnamed(&options.old_node);
    restart::confirm_loss(options.accept_data_loss, verified.contents.height)?;
    for role in Role::SERVICES {
        services::check_port(args, role)?;
    }
    let site = NewSite {
        args,
        staging: &staging,
        spec: &verified.spec,
        snapshot: &snapshot,
        genesis: &genesis,
        signer: &signer,
        base: Hash(verified.contents.block.0),
        validators: verified.validators(),
        epoch: options.epoch,
    };
    let ensure_alone = old_site::ensure_gone(verified.spec.chain.genesis, &options.old_node);
    let signed = site.build(ensure_alone).await?;
    staging.mark_ready()?;
    staging.publish(home, args)?;
    output::note(&format!(
        "The chain continues above block {} in epoch {}. Take new backups, and wipe old disks that reappear.",
        signed.record.base_height, signed.record.number
    ));
    output::note(NOT_RESTORED);
    Ok(())
}

fn check_home(home: &Home) -> anyhow::Result<()> {
    ensure!(
        !home.join("nodes").exists()
            && !home.join("registry").exists()
            && members::of(home).is_empty(),
        "{0} already holds a chain. Try `axolotl restore --home {0}` first, which uses what survives there. To restart from the \
         snapshot anyway, stop that chain with `axolotl down` and choose another --home",
        home.quoted()
    );
    Ok(())
}

/// Reads the authority key: first, so that a wrong password fails before the long steps.
async fn signer(args: &UpArgs, backup: Option<&Single>) -> anyhow::Result<Signer> {
    let options = &args.restart;
    let given = match &options.authority_key {
        Some(file) => Some(AuthorityKey::Here(new_site::read_authority_key(
            args, file,
        )?)),
        None => new_site::probe_authority_command(args)
            .await?
            .map(AuthorityKey::Outside),
    };
    let (saved, appointment) = match backup.filter(|_| options.authority_key.is_none()) {
        Some(backup) => {
            let setting = args
                .plan
                .text(settings::Role::Registry, "BACKUP_PASSWORD_FILE")
                .map(PathBuf::from);
            let source = PasswordArgs {
                password_file: options.password_file.clone().or(setting),
                password_fd: None,
            };
            backup.authority(&source.existing("the backup")?)?
        }
        None => (None, None),
    };
    let key = given.or(saved.map(AuthorityKey::Here)).ok_or_else(|| {
        Usage("the snapshot comes without the authority key; pass --authority-key, or set AUTHORITY_COMMAND and AUTHORITY_PUBLIC_KEY".to_owned())
    })?;
    let named = options.appointment.as_deref().map(read_json).transpose()?;
    Ok(Signer {
        key,
        appointment: named.or(appointment),
    })
}
