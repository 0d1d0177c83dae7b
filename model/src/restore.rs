//! A chain that is restored up to twice from one archive and from surviving disks.
//!
//! Each restart makes a site with its own timeline. A site decides and archives blocks, and stops
//! with its disks intact, replaced by old copies, or gone. An operator may ask for a restore of any
//! height at any moment.
//!
//! Not modelled: single validators and their locks, a site that runs but does not answer (see
//! [`restart`](crate::restart)), and a restart of which nothing survives.

use stateright::{Model, Property};

use crate::rules::{self, Mutant};

const MAX_SITES: usize = 3;
const MAX_BLOCKS: usize = 3;

/// Two sites never run at once.
pub const ONE_SITE: &str = "one site runs";
/// A restore continues the latest timeline.
pub const STAYS_ABANDONED: &str = "an abandoned timeline stays abandoned";
/// Each restart has a higher epoch than those before.
pub const EPOCHS_RISE: &str = "epochs rise";
/// No site decides an archived height again.
pub const ONE_BLOCK: &str = "a timeline has one block at a height";
/// A revocation of which a copy survives stays in force.
pub const STAYS_REVOKED: &str = "a revoked key stays revoked";
/// A second restore goes back to a lower height than the first, and its chain continues.
pub const RESTORED_TWICE: &str = "a chain is restored twice";

/// A final block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Block {
    epoch: u8,
    revokes_key: bool,
}

/// One deployment of the chain, with its own timeline.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Site {
    epoch: u8,
    is_up: bool,
    disk_blocks: Vec<Block>,
    archived_blocks: Vec<Block>,
}

impl Site {
    fn new(epoch: u8, blocks: &[Block]) -> Self {
        Self {
            epoch,
            is_up: true,
            disk_blocks: blocks.to_vec(),
            archived_blocks: blocks.to_vec(),
        }
    }

    /// Returns the blocks on the disks or those in the archive, whichever reach higher.
    fn longest_copy(&self) -> &[Block] {
        if self.disk_blocks.len() > self.archived_blocks.len() {
            &self.disk_blocks
        } else {
            &self.archived_blocks
        }
    }
}

fn has_revocation(blocks: &[Block]) -> bool {
    blocks.iter().any(|block| block.revokes_key)
}

/// A state of the world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RestoreState {
    /// The sites, in the order of their creation.
    sites: Vec<Site>,
    /// A restore has continued a site other than the latest.
    has_revived_abandoned_site: bool,
}

/// One event. Sites are named by their index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreEvent {
    /// A site decides a block. The flag says whether the block revokes a key.
    Decide(usize, bool),
    /// A site archives its blocks.
    Archive(usize),
    /// A site stops. The second number is how many blocks remain on its disks.
    Stop(usize, usize),
    /// A restore starts the surviving disks.
    Start,
    /// A restore restarts the chain from a height.
    Restart(usize),
}

/// The model, with the broken rule.
#[derive(Clone, Copy, Debug)]
pub struct RestoreModel(pub Mutant);

impl RestoreModel {
    /// Returns the index of the site whose chain a restore continues, and notes in `state` if that
    /// site is not the latest.
    fn choose_source(&self, state: &mut RestoreState) -> Option<usize> {
        let sites = state.sites.iter().enumerate();
        let (best, _) = sites.max_by_key(|(_, site)| {
            rules::rank_of_copy(self.0, site.epoch, site.longest_copy().len())
        })?;

        state.has_revived_abandoned_site |= best + 1 < state.sites.len();
        Some(best)
    }
}

impl Model for RestoreModel {
    type State = RestoreState;
    type Action = RestoreEvent;

    fn init_states(&self) -> Vec<RestoreState> {
        let first = Block {
            epoch: 0,
            revokes_key: false,
        };
        vec![RestoreState {
            sites: vec![Site::new(0, &[first])],
            has_revived_abandoned_site: false,
        }]
    }

    fn actions(&self, state: &RestoreState, events: &mut Vec<RestoreEvent>) {
        for (index, site) in state
            .sites
            .iter()
            .enumerate()
            .filter(|(_, site)| site.is_up)
        {
            let head = site.disk_blocks.len();
            if head < MAX_BLOCKS {
                events.push(RestoreEvent::Decide(index, false));
            }
            // Only block 2 may revoke a key, because it has a restorable height on either side.
            if head == 1 {
                events.push(RestoreEvent::Decide(index, true));
            }
            events.push(RestoreEvent::Archive(index));
            events.extend((0..=head).map(|kept| RestoreEvent::Stop(index, kept)));
        }

        events.push(RestoreEvent::Start);
        if state.sites.len() < MAX_SITES {
            events.extend((1..=MAX_BLOCKS).map(RestoreEvent::Restart));
        }
    }

    fn next_state(&self, last: &RestoreState, event: RestoreEvent) -> Option<RestoreState> {
        let mut state = last.clone();
        match event {
            RestoreEvent::Decide(index, revokes_key) => {
                let epoch = last.sites[index].epoch;
                state.sites[index]
                    .disk_blocks
                    .push(Block { epoch, revokes_key });
            }
            RestoreEvent::Archive(index) => {
                let site = &mut state.sites[index];
                let unarchived = site.disk_blocks.get(site.archived_blocks.len()..)?;
                site.archived_blocks.extend_from_slice(unarchived);
            }
            RestoreEvent::Stop(index, kept) => {
                state.sites[index].is_up = false;
                state.sites[index].disk_blocks.truncate(kept);
            }
            RestoreEvent::Start => {
                let source = self.choose_source(&mut state)?;
                let site = &mut state.sites[source];
                if !rules::disks_may_start(
                    self.0,
                    site.disk_blocks.len(),
                    site.archived_blocks.len(),
                ) {
                    return None;
                }
                site.is_up = true;
            }
            RestoreEvent::Restart(height) => {
                let source = &last.sites[self.choose_source(&mut state)?];
                let (kept, dropped) = source.longest_copy().split_at_checked(height)?;
                let old_site_answers = last.sites.iter().any(|site| site.is_up);
                if !rules::restore_may_restart(self.0, old_site_answers, has_revocation(dropped)) {
                    return None;
                }

                let highest_epoch = last.sites.iter().map(|site| site.epoch).max()?;
                let epoch = rules::epoch_of_restore(self.0, kept.last()?.epoch, highest_epoch);
                state.sites.push(Site::new(epoch, kept));
            }
        }

        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_SITE, |_, state: &RestoreState| {
                state.sites.iter().filter(|site| site.is_up).count() <= 1
            }),
            Property::always(STAYS_ABANDONED, |_, state: &RestoreState| {
                !state.has_revived_abandoned_site
            }),
            Property::always(EPOCHS_RISE, |_, state: &RestoreState| {
                state.sites.is_sorted_by(|a, b| a.epoch < b.epoch)
            }),
            Property::always(ONE_BLOCK, |_, state: &RestoreState| {
                state.sites.iter().all(|site| {
                    site.disk_blocks
                        .iter()
                        .zip(&site.archived_blocks)
                        .all(|(on_disk, archived)| on_disk == archived)
                })
            }),
            Property::always(STAYS_REVOKED, |_, state: &RestoreState| {
                state
                    .sites
                    .is_sorted_by_key(|site| has_revocation(site.longest_copy()))
            }),
            Property::sometimes(RESTORED_TWICE, |_, state: &RestoreState| {
                let epochs = |site: &Site| {
                    site.archived_blocks
                        .iter()
                        .map(|block| block.epoch)
                        .collect::<Vec<u8>>()
                };
                state
                    .sites
                    .iter()
                    .map(epochs)
                    .eq([[0_u8, 0, 0], [0, 0, 1], [0, 2, 2]])
            }),
        ]
    }
}
