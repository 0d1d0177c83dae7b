//! `axolotl registry store appoint`: changes the authority key in the store, then the files in the
//! data directory.
//!
//! The key file is written last, and a registry does not start if its key differs from the store's.
//! So no registry runs on a half-finished change, and the operator repeats the command.

use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use anyhow::{Context, bail, ensure};
use axolotl_common::{Appointment, key_file};
use axolotl_registry::{
    authority::{read_key, replace},
    replica::witness::{self, WitnessError, WitnessFile},
    service::wall_ms,
    signing::AuthorityKeyLocation,
    store::{
        self, Store,
        rotation::{InstalledAuthority, is_done, rotate},
        shared::SharedTables,
    },
};
use axolotl_registry_server::adopt::{appointment_path, read_appointment};
use axolotl_service::password;
use clap::Args;

use super::{StoreCommandArgs, as_leader};

/// Arguments of `store appoint`.
#[derive(Debug, Args)]
pub struct AppointArgs {
    /// File with the new authority key, unless AUTHORITY_COMMAND signs with it.
    #[arg(id = "authority_key", long = "authority-key", value_name = "FILE")]
    new_authority_key_file: Option<PathBuf>,
    /// Appointment of that key, from `axolotl authority appoint` or `axolotl owner appoint`.
    #[arg(id = "appointment", long = "appointment", value_name = "FILE")]
    authority_appointment_file: PathBuf,
    #[command(flatten)]
    registry: StoreCommandArgs,
}

impl AppointArgs {
    /// Returns the new key and its appointment.
    async fn read(
        &self,
        password: Option<&str>,
    ) -> anyhow::Result<(AuthorityKeyLocation, Appointment)> {
        let missing = |file: &Path| format!("{}: there is no such file", file.display());
        let key = match (
            &self.new_authority_key_file,
            self.registry.secrets.authority_signing_program.command(),
        ) {
            (Some(file), None) => AuthorityKeyLocation::Here(
                read_key(file, password)?.with_context(|| missing(file))?,
            ),
            (None, Some(command)) => AuthorityKeyLocation::Outside(command),
            _ => bail!(
                "specify the new key with exactly one of --authority-key and AUTHORITY_COMMAND"
            ),
        };

        let file = &self.authority_appointment_file;
        let appointment = read_appointment(file)?.with_context(|| missing(file))?;
        ensure!(
            appointment.authority_key == key.public(),
            "{}: it appoints {}, but the new key is {}",
            file.display(),
            appointment.authority_key,
            key.public()
        );

        // Test the signer: no registry could start if it cannot derive its secrets from the key.
        key.derive().await?;
        Ok((key, *appointment))
    }
}

/// Runs the command, and returns the text to print.
pub(super) async fn run(args: &AppointArgs) -> anyhow::Result<String> {
    let secrets = &args.registry.secrets;
    let data_dir = &secrets.admin_token.data_dir;
    let key_path = std::path::absolute(secrets.key_path())?;
    let password = password::read_key_password(secrets.key_password_file.as_deref())?;
    let password = password.as_ref().map(|password| password.as_str());
    let (key, appointment) = args.read(password).await?;
    ensure!(
        data_dir.is_dir(),
        "{}: no registry found; specify its directory with --data-dir",
        data_dir.display()
    );

    let witness = WitnessFile::open(data_dir)?;
    let installed = InstalledAuthority {
        key: read_key(&key_path, password)?.map(|old| old.public()),
        appointment: read_appointment(&appointment_path(data_dir))?,
    };
    let has_old_key = installed
        .key
        .is_some_and(|old| old != appointment.authority_key);
    let is_changed = change_store(
        &args.registry,
        witness.clone(),
        appointment.clone(),
        installed,
    )
    .await?;

    // These files derive from the authority key, so the new key invalidates them.
    for derived in ["join_token", "ca.pem"] {
        remove_durably(&data_dir.join(derived))?;
    }

    let text = serde_json::to_vec_pretty(&appointment)?;
    replace(&appointment_path(data_dir), 0o644, &text)?;
    match &key {
        AuthorityKeyLocation::Here(key) => {
            replace(&key_path, 0o600, key_file::write(key, password).as_bytes())?;
        }
        AuthorityKeyLocation::Outside(_) if has_old_key => remove_durably(&key_path)?,
        AuthorityKeyLocation::Outside(_) => {}
    }

    Ok(format!(
        "The store {} belongs to authority {}, generation {}, and {} is ready for it.\nRun this on every replica and start them. \
         Then give nodes the new join_token, and gateways and tools the new ca.pem. \
         Without READ_TOKEN_FILE, read_token changes too.\n",
        if is_changed { "now" } else { "already" },
        appointment.authority_key,
        appointment.authority_generation,
        data_dir.display()
    ))
}

/// Rotates the authority key of the store, which is in etcd or in the data directory. Returns
/// whether the store changed.
async fn change_store(
    args: &StoreCommandArgs,
    witness: WitnessFile,
    appointment: Appointment,
    installed: InstalledAuthority,
) -> anyhow::Result<bool> {
    let data_dir = &args.secrets.admin_token.data_dir;
    let mut witnessed = witness.get();
    let directory = store::directory(data_dir);
    let local = directory
        .is_dir()
        .then(|| Store::open_any(&directory))
        .transpose()?;

    if args.store.store_url.is_none() {
        let Some(mut local) = local.filter(|_| !witness::path(data_dir).exists()) else {
            bail!(
                "{}: it holds no store; set STORE_URL, or correct --data-dir",
                data_dir.display()
            );
        };
        return Ok(rotate(&mut local, &appointment, &installed, &witnessed)?);
    }

    if let Some(local) = local {
        ensure!(
            local.is_vacant()? || local.is_moved()?,
            "STORE_URL is set, but {} holds the store of a chain; unset STORE_URL, or move that store first",
            data_dir.display()
        );
    }
    let etcd = args.etcd()?;

    // Check first, without taking the leader key, whether the store is rotated already. This lets a
    // replica that missed the change catch up while the other replicas run.
    let tables = SharedTables::load(&etcd).await?;
    let read_at_ms = wall_ms();
    let mut witnessed_copy = witnessed;
    witnessed_copy
        .observe(tables.position(), read_at_ms..read_at_ms)
        .map_err(WitnessError::from)?;
    if is_done(&Store::shared(tables), &appointment, &installed) {
        return Ok(false);
    }

    // Unlike the writes of `exclusively`, this write must not supersede what replicas have seen, or
    // it would make them accept a restored snapshot of etcd.
    as_leader(&etcd, move |tables| {
        let position = tables.position();
        let now_ms = wall_ms();
        witnessed
            .observe(position, now_ms..now_ms)
            .map_err(WitnessError::from)?;
        let is_changed = rotate(
            &mut Store::shared(tables),
            &appointment,
            &installed,
            &witnessed,
        )?;

        // Record the position in the witness file. Otherwise a replica that starts late would have
        // missed two writes, and would delete the lease.
        witness.observe(position, now_ms)?;
        Ok(is_changed)
    })
    .await
}

/// Removes a file durably, if it exists.
fn remove_durably(file: &Path) -> anyhow::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed
            .and_then(|()| fs::File::open(file.with_file_name("."))?.sync_all())
            .with_context(|| file.display().to_string()),
    }
}
