//! `--from-rpc`: downloads the state of a running node as a dump, which is then imported like any other.
//!
//! ```text
//! debug_accountRange ──pages──────────────────────────────────────────────▶ dump
//! or else: genesis, blocks, traces ──keys, sorted on disk──▶ values at the head ──▶ dump
//! ```
//!
//! Neither way is trusted to be complete: the state root of the head decides. Each step appends to a journal in the directory
//! `TEMPLATE.download`, so the same command resumes after an interruption.

mod journal;
mod keys;
mod pages;
#[cfg(test)]
mod tests;
mod traces;
mod values;

use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use alloy_primitives::{Address, B256};
use anyhow::Context;
use axolotl_client::output;
use axolotl_storage::files::{At, FileError, remove_if_there};
use indicatif::ProgressBar;

use self::keys::Keys;
use super::{
    Input, Options,
    accounts::{Accounts, StateFault},
    heights::{Ancestry, OldHead},
    in_file,
    old_node::{HeadFault, OldNode},
    read_settings,
    report::Report,
    write_template,
};

/// The block that is being downloaded.
const HEAD: &str = "head.json";
/// A copy of the genesis, which is read several times and may come from a pipe.
const GENESIS: &str = "old-genesis.json";
const TEMPLATE: &str = "template.partial";
const PAGES: &str = "pages.journal";
const KEYS: &str = "keys.journal";
const VALUES: &str = "values.journal";
const JOURNALS: [&str; 3] = [PAGES, KEYS, VALUES];
const UNTRACED: &str = "Pass the genesis that the old chain started from, with all its accounts. If its client changes state \
                        outside of transactions, use a node with preimages and debug_accountRange";

/// What genesis and traces did not reveal.
#[derive(Debug, thiserror::Error)]
enum IncompleteState {
    #[error(
        "{0} has storage slots that are neither in the genesis nor in a trace, so the state root differs. {UNTRACED}"
    )]
    Slots(Address),
    #[error(
        "the {accounts} accounts in the genesis and the traces have the state root {found}, but the block has {stated}, so \
         accounts or slots are missing. {UNTRACED}"
    )]
    Accounts {
        accounts: u64,
        found: B256,
        stated: B256,
    },
}

/// The directory of a download, locked against other imports.
pub(super) struct Download<'a> {
    node: &'a OldNode,
    directory: PathBuf,
    progress: &'a ProgressBar,
    _lock: File,
}

impl<'a> Download<'a> {
    /// Opens or creates the download for the template `out`.
    pub(super) fn open(
        node: &'a OldNode,
        out: &Path,
        progress: &'a ProgressBar,
    ) -> anyhow::Result<Self> {
        let directory = out.with_added_extension("download");
        if !directory.is_dir() {
            // Besu's genesis files often have private keys.
            DirBuilder::new()
                .mode(0o700)
                .create(&directory)
                .at("create", &directory)?;
        }
        let lock = File::open(&directory).at("open", &directory)?;
        lock.try_lock().with_context(|| {
            format!(
                "cannot lock {}; is another import running?",
                directory.display()
            )
        })?;
        Ok(Self {
            node,
            directory,
            progress,
            _lock: lock,
        })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Returns where [`Self::import`] writes the template.
    pub(super) fn template(&self) -> PathBuf {
        self.path(TEMPLATE)
    }

    /// Chooses the block: that of an interrupted download, unless it is outdated or its state is pruned. Traces stay valid
    /// for any block of a chain.
    fn choose_head(&self, options: &Options) -> anyhow::Result<Ancestry> {
        let earlier = match journal::load::<OldHead>(&self.path(HEAD))? {
            Some(head) if self.node.has(head)? => Some(head),
            _ => None,
        };
        let mut at_block = options.at_block;
        if let (None, Some(head)) = (at_block, earlier)
            && self.node.has_state(head)?
        {
            match self.check_frozen(head, options) {
                Ok(()) => at_block = Some(head.number),
                Err(error) if error.is::<HeadFault>() => {}
                Err(error) => return Err(error),
            }
        }
        let ancestry = self.node.ancestry(at_block)?;
        if options.at_block.is_some() {
            self.check_frozen(ancestry.head, options)?;
        }
        let (verb, outdated): (_, &[&str]) = match earlier {
            Some(head) if head == ancestry.head => ("Resuming", &[]),
            Some(_) => ("Starting", &[PAGES, VALUES]),
            None => ("Starting", &JOURNALS),
        };
        self.discard(outdated)?;
        journal::save(&self.path(HEAD), &ancestry.head)?;
        self.note(&format!(
            "{verb} the download of the state at block {}",
            ancestry.head.number
        ));
        Ok(ancestry)
    }

    fn check_frozen(&self, head: OldHead, options: &Options) -> anyhow::Result<()> {
        match options.is_rehearsal {
            true => Ok(()),
            false => self.node.check_frozen(head, self.progress).map(drop),
        }
    }

    /// Downloads the state, and writes the template.
    pub(super) fn import(
        &self,
        mut genesis: Option<Input<'_>>,
        options: &mut Options,
    ) -> anyhow::Result<Report> {
        let copy = self.path(GENESIS);
        if let Some(genesis) = &mut genesis {
            let mut file = File::create(&copy).at("create", &copy)?;
            io::copy(&mut genesis.content, &mut file)
                .with_context(|| format!("cannot copy {}", genesis.name))?;
        }
        let name = genesis.map(|genesis| genesis.name);
        let genesis = || {
            name.clone()
                .map(|name| Input::open(&copy).map(|input| Input { name, ..input }))
                .transpose()
        };
        let ancestry = self.choose_head(options)?;
        let (head, root) = (ancestry.head.number, ancestry.state_root);
        options.continue_after(ancestry);
        let (node, scratch, progress) = (self.node, &self.directory, self.progress);
        // Faults of the settings should not wait for the download.
        read_settings(
            genesis()?,
            true,
            options,
            &mut Accounts::new(scratch),
            progress,
        )
        .map_err(|error| in_file(error, name.as_deref()))?;
        let convert = |dump: &Path| {
            let dump = Input {
                name: format!("the state of block {head}"),
                ..Input::open(dump)?
            };
            let file = File::create(self.template()).at("create", &self.template())?;
            write_template(genesis()?, Some(dump), options, scratch, file, progress)
        };

        let dump = self.path(PAGES);
        let why = match pages::download(node, head, &dump, progress).and_then(|()| convert(&dump)) {
            Err(error) if error.downcast_ref().is_some_and(StateFault::is_incomplete) => {
                "the node lacks preimages".to_owned()
            }
            Err(error) if error.is::<pages::Unsupported>() => format!("{error:#}"),
            outcome => return outcome,
        };
        self.discard(&[PAGES])?;
        self.note(&format!("Tracing all blocks, because {why}"));

        let mut keys = Keys::new(scratch);
        let origin = keys.add_untraced(node, genesis()?, head, scratch, progress)?;
        traces::collect(
            node,
            origin.first_block().0..=head,
            &self.path(KEYS),
            &mut keys,
            progress,
        )?;
        let dump = self.path(VALUES);
        self.note("Reading accounts and storage");
        values::download(node, head, root, keys, &dump, progress)
            .with_context(|| format!("cannot read the state of block {head}"))?;
        convert(&dump).map_err(|error| match error.downcast_ref() {
            Some(&StateFault::Storage(address)) => IncompleteState::Slots(address).into(),
            Some(&StateFault::Root {
                accounts,
                found,
                stated,
            }) => IncompleteState::Accounts {
                accounts,
                found,
                stated,
            }
            .into(),
            _ => error,
        })
    }

    /// Removes the download, unless another attempt after this error can use it. Files of others stay.
    pub(super) fn close(self, error: Option<&anyhow::Error>) -> Result<(), FileError> {
        remove_if_there(&self.template())?;
        remove_if_there(&self.path(GENESIS))?;
        let has_progress = JOURNALS
            .iter()
            .any(|name| journal::has_checkpoint(&self.path(name)));
        if has_progress && error.is_some_and(|error| !error.is::<IncompleteState>()) {
            self.note(&format!(
                "Run the command again to resume, or remove {} to start over",
                self.directory.display()
            ));
            return Ok(());
        }
        self.discard(&JOURNALS)?;
        remove_if_there(&self.path(HEAD))?;
        fs::remove_dir(&self.directory).at("remove", &self.directory)
    }

    fn discard(&self, journals: &[&str]) -> Result<(), FileError> {
        journals
            .iter()
            .try_for_each(|name| journal::remove(&self.path(name)))
    }

    fn note(&self, text: &str) {
        self.progress.suspend(|| output::note(text));
    }
}
