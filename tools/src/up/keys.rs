//! The keys and passwords that a chain's services will use once started, for commands that prepare
//! the services' data.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use axolotl_common::{KeyPair, key_file};
use axolotl_registry::signing::SigningCommand;
use axolotl_service::{
    password::{Password, read_key_password},
    user_file,
};
use axolotl_settings::Role;
use zeroize::Zeroizing;

use super::{StartupOptions, staging::StagingDir};
use crate::keys::KeyPasswordArgs;

/// Returns the registry's `AUTHORITY_COMMAND`, if it has one, after checking that the command signs
/// what the registry needs to start.
pub(crate) async fn probe_authority_command(
    args: &StartupOptions,
) -> anyhow::Result<Option<SigningCommand>> {
    let setting = |name| {
        args.role_settings
            .text(Role::Registry, name)
            .filter(|text| !text.is_empty())
    };
    let (program, key) = match (
        setting("AUTHORITY_COMMAND"),
        setting("AUTHORITY_PUBLIC_KEY"),
    ) {
        // A relative path starts at the home, which is the registry's working directory.
        (Some(program), Some(key)) => (args.site.home()?.join(program), key),
        (None, None) => return Ok(None),
        _ => bail!("AUTHORITY_COMMAND and AUTHORITY_PUBLIC_KEY must be set together"),
    };

    // With Docker, the program may exist only in the registry's container.
    if args.site.docker && !program.exists() {
        return Ok(None);
    }

    let command = SigningCommand::new(program, key.trim().parse().context("AUTHORITY_PUBLIC_KEY")?);
    command.derive().await?;
    Ok(Some(command))
}

/// Returns the password with which the registry encrypts the authority key.
pub(crate) fn key_password(args: &StartupOptions) -> anyhow::Result<Option<Password>> {
    Ok(read_key_password(
        args.role_settings
            .text(Role::Registry, "KEY_PASSWORD_FILE")
            .map(Path::new),
    )?)
}

/// Returns the password that the registry passes to its nodes.
pub(crate) fn node_password(args: &StartupOptions) -> KeyPasswordArgs {
    KeyPasswordArgs {
        key_password_file: args
            .role_settings
            .text(Role::Node, "KEY_PASSWORD_FILE")
            .map(PathBuf::from),
    }
}

/// Returns the file in which the staged registry will look for the authority key.
pub(crate) fn key_path(args: &StartupOptions, staging: &StagingDir) -> anyhow::Result<PathBuf> {
    let configured_file = args
        .role_settings
        .text(Role::Registry, "AUTHORITY_KEY_FILE");
    let home = args.site.home()?;
    Ok(configured_file.map_or_else(
        || staging.registry_dir().join("authority_key"),
        |file| home.join(file),
    ))
}

pub(crate) fn read_authority_key(args: &StartupOptions, file: &Path) -> anyhow::Result<KeyPair> {
    let name = || file.display().to_string();
    let text = Zeroizing::new(user_file::read(file).with_context(name)?);
    key_file::read(&text, key_password(args)?.as_deref().map(String::as_str)).with_context(name)
}
