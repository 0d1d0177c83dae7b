//! `axolotl wallet`: manages the user's accounts, each of which is a named keystore file.

pub mod keystore;
pub mod store;

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

use alloy_primitives::B256;
use alloy_signer_local::{MnemonicBuilder, coins_bip39::English};
use anyhow::{Context, bail, ensure};
use axolotl_settings::marks::AcceptsStdinMark;
use clap::{Args, Subcommand};
use serde_json::json;
use zeroize::Zeroizing;

pub use self::{
    keystore::{Keystore, KeystoreError},
    store::{KeystoreFile, Wallet, read_address},
};
use super::{
    accounts::SigningAccount,
    options::{OutputArgs, WalletArgs},
    output::{self, Colour, UsageError},
    password::{Password, PasswordArgs, secret_text},
    table,
};

/// The highest account index in a mnemonic. Bit 31 of an index marks a hardened key (BIP-32).
const MAX_ACCOUNT_INDEX: i64 = (1 << 31) - 1;

/// Arguments of `axolotl wallet`.
#[derive(Args, Clone, Debug)]
pub struct WalletCommandArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: WalletCommand,
}

/// What can be done with a wallet.
#[derive(Subcommand, Clone, Debug)]
pub enum WalletCommand {
    /// Create an account with a new random key.
    #[command(after_help = "Examples:
  axolotl wallet create alice                          # asks for a new password twice
  axolotl wallet create bob --password-file bob.pass   # for scripts")]
    Create(CreateArgs),
    /// List the accounts: names and addresses.
    #[command(after_help = "Examples:
  axolotl wallet list
  axolotl wallet list --json | jq -r '.accounts[].address'")]
    List(ListArgs),
    /// Import an account from a private key, a keystore file or a mnemonic.
    #[command(after_help = "Examples:
  axolotl wallet import alice --key-file key.hex       # 64 hexadecimal digits
  pass show key | axolotl wallet import alice --key-file -
  axolotl wallet import bob --keystore UTC--2026-01-01T00-00-00Z--3c44…
  axolotl wallet import carol --mnemonic-file words.txt --index 2")]
    Import(ImportArgs),
    /// Copy an account's keystore file, or print its secret key.
    #[command(after_help = "Examples:
  axolotl wallet export alice --out alice.json         # stays encrypted; geth and others open it
  axolotl wallet export alice --private-key            # prints the secret: it controls the account")]
    Export(ExportArgs),
}

/// Arguments of `axolotl wallet create`.
#[derive(Args, Clone, Debug)]
pub struct CreateArgs {
    /// Name of the new account.
    pub name: String,
    #[command(flatten)]
    wallet: WalletArgs,
    #[command(flatten)]
    password: PasswordArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `axolotl wallet list`.
#[derive(Args, Clone, Debug)]
pub struct ListArgs {
    #[command(flatten)]
    wallet: WalletArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `axolotl wallet import`.
#[derive(Args, Clone, Debug)]
pub struct ImportArgs {
    /// Name of the account in this wallet.
    pub name: String,
    #[command(flatten)]
    from: ImportFrom,
    /// Account index in the mnemonic: N in m/44'/60'/0'/0/N.
    #[arg(
        long = "index",
        default_value_t = 0,
        value_name = "N",
        value_parser = clap::value_parser!(u32).range(..=MAX_ACCOUNT_INDEX),
        requires = "mnemonic_file"
    )]
    #[arg(id = "index")]
    mnemonic_account_index: u32,
    /// File whose first line is the password of the keystore that is imported; by default it is the
    /// same as the new one.
    #[arg(
        long = "keystore-password-file",
        value_name = "FILE",
        requires = "keystore"
    )]
    #[arg(id = "keystore_password_file")]
    source_keystore_password_file: Option<PathBuf>,
    #[command(flatten)]
    wallet: WalletArgs,
    #[command(flatten)]
    password: PasswordArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Where an imported key comes from.
#[derive(Args, Clone, Debug)]
#[group(required = true, multiple = false)]
pub struct ImportFrom {
    /// File with the secret key, hexadecimal; `-` is standard input.
    #[arg(long, value_name = "FILE", add = AcceptsStdinMark)]
    key_file: Option<PathBuf>,
    /// Version 3 keystore file, as written by geth, eth-account and others.
    #[arg(long, value_name = "FILE")]
    keystore: Option<PathBuf>,
    /// File with an English BIP-39 mnemonic; `-` is standard input.
    #[arg(long, value_name = "FILE", add = AcceptsStdinMark)]
    mnemonic_file: Option<PathBuf>,
}

/// Arguments of `axolotl wallet export`.
#[derive(Args, Clone, Debug)]
pub struct ExportArgs {
    /// Name or address of the account.
    pub account: String,
    /// Print the secret key instead of the encrypted file.
    #[arg(id = "private_key", long = "private-key", conflicts_with = "out")]
    should_print_private_key: bool,
    /// Write the keystore to this new file instead of standard output.
    #[arg(id = "out", long = "out", value_name = "FILE")]
    keystore_output_file: Option<PathBuf>,
    #[command(flatten)]
    wallet: WalletArgs,
    #[command(flatten)]
    password: PasswordArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Carries out a wallet command.
///
/// # Errors
/// When the command fails; the message says what to do.
pub fn run(args: WalletCommandArgs) -> anyhow::Result<ExitCode> {
    match args.command {
        WalletCommand::Create(args) => create(&args),
        WalletCommand::List(args) => list(&args),
        WalletCommand::Import(args) => import(&args),
        WalletCommand::Export(args) => export(&args),
    }?;
    Ok(ExitCode::SUCCESS)
}

fn create(args: &CreateArgs) -> anyhow::Result<()> {
    let wallet = Wallet::new(args.wallet.wallet_dir.as_deref())?;
    wallet.check_free(&args.name)?;
    let password = args.password.new_password(&args.name)?;

    save_account(
        &wallet,
        &args.name,
        &SigningAccount::random(),
        &password,
        &args.output,
    )
}

fn import(args: &ImportArgs) -> anyhow::Result<()> {
    let wallet = Wallet::new(args.wallet.wallet_dir.as_deref())?;
    wallet.check_free(&args.name)?;

    let from = &args.from;
    let is_secret_on_stdin = [&from.key_file, &from.mnemonic_file]
        .iter()
        .any(|file| file.as_deref() == Some(Path::new("-")));
    if args.password.uses_stdin() && is_secret_on_stdin {
        return Err(
            UsageError("standard input can hold the key or the password, not both".into()).into(),
        );
    }

    let (account, password) = if let Some(path) = &from.key_file {
        let account = from_key_file(path)?;
        (account, args.password.new_password(&args.name)?)
    } else if let Some(path) = &from.mnemonic_file {
        let account = from_mnemonic(path, args.mnemonic_account_index)?;
        (account, args.password.new_password(&args.name)?)
    } else if let Some(path) = &from.keystore {
        from_keystore(path, args)?
    } else {
        bail!("nothing to import from");
    };

    if let Some(name) = wallet.name_of(account.address()) {
        bail!("{} is in the wallet already, as {name}", account.address());
    }
    save_account(&wallet, &args.name, &account, &password, &args.output)
}

fn from_key_file(path: &Path) -> anyhow::Result<SigningAccount> {
    let text = secret_text(path)?;
    let trimmed = text.trim();
    let digits = trimmed.trim_prefix("0x");

    let mut secret = Zeroizing::new([0; 32]);
    let decode_result = hex::decode_to_slice(digits, &mut secret[..]);
    let account = decode_result
        .ok()
        .and_then(|()| SigningAccount::from_secret(&secret));

    // Never quote the file in the error: its text may be a real key with a small mistake.
    account.with_context(|| {
        format!(
            "{} holds no secret key: expected 64 hexadecimal digits",
            path.display()
        )
    })
}

fn from_mnemonic(path: &Path, index: u32) -> anyhow::Result<SigningAccount> {
    let text = secret_text(path)?;
    let words = Zeroizing::new(text.split_whitespace().collect::<Vec<_>>().join(" "));
    let signer = MnemonicBuilder::<English>::default()
        .phrase(words.as_str())
        .index(index)
        .and_then(|builder| builder.build());

    // Discard the library's error, which may quote parts of the mnemonic.
    let signer = signer.map_err(|_| {
        anyhow::anyhow!(
            "{} holds no mnemonic: expected 12 to 24 English words of BIP-39 with a valid checksum",
            path.display()
        )
    })?;
    Ok(SigningAccount::from(signer))
}

/// Returns the account in a keystore file, and the password with which to store it in the wallet.
fn from_keystore(path: &Path, args: &ImportArgs) -> anyhow::Result<(SigningAccount, Password)> {
    let keystore = store::read_keystore(path).with_context(|| path.display().to_string())?;
    let open = |password: &Password| {
        let spinner = output::spinner("opening the keystore");
        let account = keystore
            .decrypt(password)
            .with_context(|| path.display().to_string());
        spinner.finish_and_clear();
        account
    };

    match &args.source_keystore_password_file {
        Some(file) => {
            let old_password_args = PasswordArgs {
                password_file: Some(file.clone()),
                password_fd: None,
            };
            let account = open(&old_password_args.existing(&args.name)?)?;
            Ok((account, args.password.new_password(&args.name)?))
        }
        // The password of the imported keystore also becomes the password in the wallet.
        None => {
            let password = args.password.existing(&path.display().to_string())?;
            let account = open(&password)?;
            ensure!(
                !password.is_empty(),
                "the keystore has an empty password; specify a new one with --password-file and the old \
                 one with --keystore-password-file"
            );
            Ok((account, password))
        }
    }
}

/// Encrypts the account's key, adds it to the wallet under `name`, and prints the result.
fn save_account(
    wallet: &Wallet,
    name: &str,
    account: &SigningAccount,
    password: &Password,
    output: &OutputArgs,
) -> anyhow::Result<()> {
    let spinner = output::spinner("encrypting the key");
    let keystore = Keystore::encrypt(account, password, keystore::SCRYPT_LOG_N);
    spinner.finish_and_clear();

    let path = wallet.add(name, &keystore)?;

    if output.json {
        return output::print_json(&account_json(name, Some(account.address()), &path));
    }
    output::print(&table::key_value_lines(&[
        ("Account", name.to_owned()),
        ("Address", account.address().to_string()),
        ("File", path.display().to_string()),
    ]))?;
    output::note("Keep a copy of the file and the password: neither can be recovered.");
    Ok(())
}

fn account_json(
    name: &str,
    address: Option<alloy_primitives::Address>,
    path: &Path,
) -> serde_json::Value {
    json!({ "name": name, "address": address.map(|a| a.to_string()), "path": path })
}

fn list(args: &ListArgs) -> anyhow::Result<()> {
    let wallet = Wallet::new(args.wallet.wallet_dir.as_deref())?;
    let listing = wallet.list()?;
    for (path, why) in &listing.damaged_files {
        output::note(&format!(
            "warning: {} cannot be used: {why}",
            path.display()
        ));
    }

    if args.output.json {
        let accounts: Vec<_> = listing
            .accounts
            .iter()
            .map(|entry| account_json(&entry.account_name, entry.keystore.address(), &entry.path))
            .collect();
        return output::print_json(&json!({ "wallet": wallet.dir(), "accounts": accounts }));
    }

    if listing.accounts.is_empty() {
        output::note(&format!(
            "The wallet {} is empty; create an account with `axolotl wallet create NAME`.",
            wallet.dir().display()
        ));
        return Ok(());
    }

    let rows: Vec<_> = listing
        .accounts
        .iter()
        .map(|entry| {
            let address = match entry.keystore.address() {
                Some(address) => address.to_string(),
                None => "not in the file".to_owned(),
            };
            [
                table::plain(entry.account_name.clone()),
                (address, Colour::Plain),
            ]
        })
        .collect();
    output::print(&table::render(["NAME", "ADDRESS"], &rows, false))
}

fn export(args: &ExportArgs) -> anyhow::Result<()> {
    let wallet = Wallet::new(args.wallet.wallet_dir.as_deref())?;
    let entry = wallet.find(&args.account)?;
    let account = unlock(&entry, &args.password)?;

    if args.should_print_private_key {
        let secret = B256::from(*account.secret());
        let secret_hex = Zeroizing::new(secret.to_string());
        if args.output.json {
            return output::print_json(&json!({
                "name": entry.account_name,
                "address": account.address().to_string(),
                "private_key": secret_hex.as_str(),
            }));
        }
        return output::print(&format!("{}\n", secret_hex.as_str()));
    }

    match &args.keystore_output_file {
        None => output::print(&entry.keystore.text()),
        Some(path) => {
            store::create_exclusive(path, entry.keystore.text().as_bytes(), 0o600)?;
            if args.output.json {
                let address = Some(account.address());
                return output::print_json(&account_json(&entry.account_name, address, path));
            }
            output::print(&format!(
                "{} is in {}\n",
                entry.account_name,
                path.display()
            ))
        }
    }
}

/// Obtains the password of a wallet entry, and decrypts the account.
///
/// # Errors
/// When the password cannot be read or is wrong.
pub fn unlock(entry: &KeystoreFile, password: &PasswordArgs) -> anyhow::Result<SigningAccount> {
    let password = password.existing(&entry.account_name)?;

    let spinner = output::spinner("opening the keystore");
    let account = entry.keystore.decrypt(&password);
    spinner.finish_and_clear();

    account.with_context(|| format!("account {} ({})", entry.account_name, entry.path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use axolotl_common::genesis::DEV_ACCOUNTS;

    fn file(text: &str) -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("secret");
        std::fs::write(&path, text).unwrap();
        (dir, path)
    }

    #[test]
    fn the_development_mnemonic_gives_the_development_accounts() {
        let (_dir, path) = file("test test test test test test test test test test\n test junk\n");
        for (index, address) in (0..).zip(DEV_ACCOUNTS) {
            let account = from_mnemonic(&path, index).unwrap();
            assert_eq!(account.address().to_string(), address);
        }
    }

    #[test]
    fn a_wrong_secret_is_refused_and_never_shown() {
        let (_dir, path) = file("test test test test test test test test test test test test");
        let text = format!("{:#}", from_mnemonic(&path, 0).unwrap_err());
        assert!(
            text.contains("checksum") && !text.contains("test test"),
            "{text}"
        );
        for wrong in ["abcd", &"0".repeat(64), &"f".repeat(64), &"ab".repeat(33)] {
            let (_dir, path) = file(wrong);
            let text = format!("{:#}", from_key_file(&path).unwrap_err());
            assert!(
                text.contains("64 hexadecimal") && !text.contains(wrong),
                "{text}"
            );
        }
        let (_dir, path) = file(&format!("0x{}\n", "11".repeat(32)));
        assert!(from_key_file(&path).is_ok());
    }
}
