//! `axolotl registry backup` and `restore`.

use std::{
    fmt,
    fs::{self, Metadata},
    net::SocketAddr,
    os::unix::fs::{DirBuilderExt, MetadataExt, lchown},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use axolotl_client::registry::{RegistryClient, RegistryRefusal};
use axolotl_common::{KeyPair, PublicKey, registry_api::MembershipResponse, registry_backup};
use axolotl_files::{copy_text, write_atomic};
use axolotl_large_genesis::staged::{GENESIS_FILE, SUMMARY_FILE};
use axolotl_registry::{
    authority::{load_or_make_key, replace, write_if_absent, write_key},
    backup::{Contents, encrypted},
    replica::witness,
    service::wall_ms,
    signing::AuthorityKey,
    store::{self, Store, StoreCopy},
};
use axolotl_registry_core::stored::StoreContents;
use axolotl_registry_server::adopt::{appointment_path, read_appointment, set_aside_unused};
use axolotl_service::{
    http_client::Trust,
    password::{self, Password},
};
use axolotl_settings::Sources;
use axolotl_storage::genesis_file::is_large;
use clap::Args;
use reqwest::StatusCode;
use rustix::process::geteuid;

use super::flags::{HealthArgs, OperatorArgs};
use crate::snapshot::genesis_of;

/// Timeout for the answer of a registry that lives.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Arguments of `backup` and `restore`.
#[derive(Debug, Args)]
pub struct BackUpArgs {
    /// Backup file. `restore` also takes the directory or s3:// URL of an archive, with BACKUP_CREDENTIALS_FILE if that needs any.
    pub file: PathBuf,
    /// File whose first line is the password of the backup.
    #[arg(long, value_name = "FILE")]
    pub password_file: PathBuf,
    /// The registry.
    #[command(flatten)]
    pub operator: OperatorArgs,
}

/// Reads a copy of a registry's store, by way of a new directory.
pub(crate) fn load_copy(copy: &StoreCopy, directory: &Path) -> anyhow::Result<StoreContents> {
    Store::restore(directory, copy)?;
    Ok(Store::open(directory)?.load()?)
}

pub(crate) fn read_password(args: &BackUpArgs) -> anyhow::Result<Password> {
    let path = &args.password_file;
    password::read(path).with_context(|| format!("--password-file {}", path.display()))
}

/// Writes a back-up of the registry in a data directory; returns what the command prints.
///
/// # Errors
/// When there is no registry, its store or key cannot be read, or the file cannot be written.
pub async fn back_up(args: &BackUpArgs, sources: &Sources) -> anyhow::Result<String> {
    let password = read_password(args)?;
    let secrets = args.operator.secrets(sources)?;
    let data_dir = &secrets.token.data_dir;
    let directory = store::directory(data_dir);
    let is_replica = witness::path(data_dir).exists();
    ensure!(
        is_replica || directory.is_dir(),
        "{}: no registry found; specify its directory with --data-dir",
        data_dir.display()
    );
    let store = match (!is_replica).then(|| Store::inspect(&directory, Store::copy)) {
        Some(Ok(copy)) => copy,
        Some(Err(error)) if !error.is_in_use() => return Err(error.into()),
        _ => args.operator.connect(sources)?.read("/backup").await?,
    };
    let authority = secrets.authority()?;
    ensure!(
        store.authority == Some(authority.public()),
        "{} does not contain the registry's key; specify the right one with --authority-key-file",
        secrets.key_path().display()
    );
    let key = match &authority {
        AuthorityKey::Here(key) => Some(key),
        AuthorityKey::Outside(_) => None,
    };
    // A replica that was given only the key has no file, or an old one.
    let appointment = [
        store.appointment()?,
        read_appointment(&appointment_path(data_dir))?,
    ]
    .into_iter()
    .flatten()
    .max_by_key(|appointment| appointment.authority_generation);
    let bytes = encrypted(&password, key, appointment, store, None);
    // A bare name has no directory that could be synced.
    let file = std::path::absolute(&args.file)?;
    replace(&file, 0o600, &bytes)?;
    Ok(format!(
        "{}: {} bytes, encrypted. Keep it on another machine, and its password elsewhere.\n",
        args.file.display(),
        bytes.len()
    ))
}

/// What an archive holds of a registry.
pub struct ArchivedRegistry {
    /// The registry's encrypted backup.
    pub(crate) backup: Vec<u8>,
    /// The archive's password, which may have come from a pipe.
    pub(crate) password: Password,
    pub(crate) write_genesis: WriteGenesis,
}

/// Writes an archive's genesis to a file.
type WriteGenesis = Box<dyn Fn(&Path) -> anyhow::Result<()>>;
/// Opens the archive that a command names; `None` if it names a file. The modules for archives build on this one.
pub type OpenArchive = fn(&BackUpArgs, &Sources) -> anyhow::Result<Option<ArchivedRegistry>>;

impl fmt::Debug for ArchivedRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ArchivedRegistry(…)")
    }
}

/// Makes the data directory of a registry from an archive, or else from the file in `args`; returns what the command prints.
///
/// # Errors
/// When the back-up cannot be read, the registry lives, or the directory holds another one.
pub async fn restore(
    args: &BackUpArgs,
    archive: Option<ArchivedRegistry>,
) -> anyhow::Result<String> {
    let name = || args.file.display().to_string();
    let opened = match &archive {
        Some(archive) => registry_backup::decrypt(&archive.password, &archive.backup),
        None => {
            let bytes = fs::read(&args.file).with_context(name)?;
            registry_backup::decrypt(&read_password(args)?, &bytes)
        }
    };
    let (authority, json) = opened.with_context(name)?;
    let contents: Contents = serde_json::from_slice(&json).with_context(name)?;
    let public = authority.as_ref().map(KeyPair::public);
    let public = public.or(contents.store.authority);
    let public = public.with_context(|| format!("{}: it names no authority", name()))?;
    refuse_living(&args.operator.at, &public).await?;

    let data_dir = &args.operator.secrets.token.data_dir;
    let owner = create(data_dir)?;
    set_aside_unused(data_dir, public)?;
    let key_file = args.operator.secrets.key_path();
    let password = password::of_keys(args.operator.secrets.key_password_file.as_deref())?;
    let password = password.as_ref().map(|password| password.as_str());
    if let Some(archive) = &archive {
        let genesis = tempfile::NamedTempFile::new_in(data_dir)?;
        (archive.write_genesis)(genesis.path()).with_context(name)?;
        install_large_genesis(data_dir, genesis.path())?;
    }
    install(data_dir, &key_file, authority.as_ref(), password, &contents)?;
    let store_dir = store::directory(data_dir);
    for made in [
        &store_dir,
        &store::counter_file(&store_dir),
        &key_file,
        &appointment_path(data_dir),
        &data_dir.join(GENESIS_FILE),
        &data_dir.join(SUMMARY_FILE),
    ] {
        give(made, &owner);
    }
    let age = Duration::from_secs(wall_ms().saturating_sub(contents.made_ms) / 1_000);
    Ok(format!(
        "{} now contains the registry as it was {} ago. Start it with `axolotl up` or `axolotl registry serve`. Nodes \
         refuse it until it takes over. Only if the old registry is permanently lost, run `axolotl \
         registry take-over`.\n",
        data_dir.display(),
        humantime::format_duration(age)
    ))
}

/// Copies a genesis into a registry's data directory, if it is too large for the store.
pub(crate) fn install_large_genesis(data_dir: &Path, genesis: &Path) -> anyhow::Result<()> {
    if !is_large(genesis) {
        return Ok(());
    }

    copy_text(genesis, &data_dir.join(GENESIS_FILE))?;
    if let Some(summary) = genesis_of(genesis)?.0.summary() {
        write_atomic(&data_dir.join(SUMMARY_FILE), &serde_json::to_vec(&summary)?)?;
    }
    Ok(())
}

/// Writes key, appointment and store of a backup into a data directory. `password` encrypts the key.
pub(crate) fn install(
    data_dir: &Path,
    key_file: &Path,
    authority: Option<&KeyPair>,
    password: Option<&str>,
    contents: &Contents,
) -> anyhow::Result<()> {
    if let Some(authority) = authority {
        write_key(key_file, authority, password)?;
        // A key that was there before stays: it must be the same.
        load_or_make_key(key_file, password, Some(authority.public()))?;
    }
    if let Some(appointment) = &contents.appointment {
        let text = serde_json::to_vec_pretty(appointment)?;
        write_if_absent(&appointment_path(data_dir), 0o644, &text)?;
    }
    // The store comes last: once it is there, the command is refused.
    Ok(Store::restore(
        &store::directory(data_dir),
        &contents.store,
    )?)
}

/// Makes the data directory, for its owner alone. Returns the owner: that of the directory if it is there, else of the
/// nearest one above it. An administrator who restores as root must not keep the registry from the service that runs it.
fn create(data_dir: &Path) -> anyhow::Result<Metadata> {
    let name = || data_dir.display().to_string();
    let path = std::path::absolute(data_dir).with_context(name)?;
    let there = path.ancestors().find(|dir| dir.exists());
    let there = there.with_context(name)?;
    let owner = fs::metadata(there).with_context(name)?;
    let made = fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&path);
    made.with_context(name)?;
    for made in path.ancestors().take_while(|dir| *dir != there) {
        give(made, &owner);
    }
    Ok(owner)
}

/// Gives a file, or a directory with all that is in it, to an owner, where it belongs to the user of this process. Only
/// root can give files away; for others the file is theirs, as before. Links are not followed.
fn give(path: &Path, owner: &Metadata) {
    let Ok(made) = fs::symlink_metadata(path) else {
        return;
    };
    if made.uid() == geteuid().as_raw() {
        let _ = lchown(path, Some(owner.uid()), Some(owner.gid()));
    }
    if made.is_dir() {
        let entries = fs::read_dir(path).into_iter().flatten();
        for entry in entries.flatten() {
            give(&entry.path(), owner);
        }
    }
}

/// Refuses to restore a registry that answers. One at another address is found by the nodes, which refuse the copy.
async fn refuse_living(at: &HealthArgs, authority: &PublicKey) -> anyhow::Result<()> {
    let url = format!("http://{}", SocketAddr::new(at.addr, at.port));
    let registry = RegistryClient::new(url.parse()?, Trust::System, None)?.with_timeout(TIMEOUT);
    let answer = match registry.get("/membership").await {
        Ok(answer) => answer,
        Err(error)
            if error
                .downcast_ref::<RegistryRefusal>()
                .is_some_and(|refusal| refusal.code == StatusCode::UNAUTHORIZED) =>
        {
            bail!(
                "a registry is running at {url}, and shows its chain only with a read token: stop it if it is \
             the one in the backup (`axolotl down` for a local chain), or specify another --port"
            );
        }
        Err(_) => return Ok(()),
    };
    let living = registry.whole(answer).await?.json::<MembershipResponse>();
    if living.is_ok_and(|living| living.authority_key == *authority) {
        bail!("the registry in the backup is alive at {url}; nothing was restored");
    }
    Ok(())
}
