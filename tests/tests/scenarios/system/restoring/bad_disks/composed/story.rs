//! What happens to a chain, and how a seed draws it.

use axolotl_tests::Dice;

/// An event in a chain's history. Transfers follow each.
#[derive(Clone, Copy, Debug)]
pub(super) enum Era {
    Snapshot,
    /// An operator drains a validator.
    Replacement,
    /// A third of the validators lose their disks. A careful operator takes the snapshot during the halt.
    Recovery {
        has_snapshot: bool,
    },
    /// All keys are lost, and `restore` begins another timeline.
    Restore,
}

/// The fault after that history.
#[derive(Clone, Copy, Debug)]
pub(super) enum DiskLoss {
    /// So many block logs lose their last block, and this share of the others that consensus logs hold. A clean shutdown before it
    /// leaves the checkpoint above the log.
    Tails {
        nodes: usize,
        percent: u64,
        is_clean: bool,
    },
    /// So many validators boot from the snapshot.
    Revert { nodes: usize, with_registry: bool },
    /// The whole site resumes from it.
    RevertWithMemory,
}

impl DiskLoss {
    /// Whether only an archive keeps the later blocks, or can witness them.
    fn needs_archive(self, validators: usize) -> bool {
        match self {
            Self::Tails { .. } => false,
            Self::Revert {
                nodes,
                with_registry,
            } => with_registry || nodes == validators,
            Self::RevertWithMemory => true,
        }
    }
}

#[derive(Debug)]
pub(super) struct Story {
    pub(super) validators: usize,
    pub(super) has_archive: bool,
    /// No node has the first blocks.
    pub(super) lacks_history: bool,
    pub(super) eras: Vec<Era>,
    pub(super) loss: DiskLoss,
}

impl Story {
    pub(super) fn of_four(eras: &[Era], loss: DiskLoss) -> Self {
        Self {
            validators: 4,
            has_archive: loss.needs_archive(4),
            lacks_history: false,
            eras: eras.to_vec(),
            loss,
        }
    }

    pub(super) fn draw(validators: usize, dice: &mut Dice) -> Self {
        let mut kinds = vec![Era::Replacement, Era::Restore];
        if validators > 1 {
            kinds.extend(
                [Era::Recovery {
                    has_snapshot: false,
                }; 2],
            );
        }
        let mut eras: Vec<Era> = (0..dice.pick(&[0, 1, 1, 2, 3]))
            .map(|_| dice.pick(&kinds))
            .collect();
        let place = dice.pick(&Vec::from_iter(0..eras.len().max(1)));
        match eras.get_mut(place) {
            Some(Era::Recovery { has_snapshot }) if !dice.one_in(3) => *has_snapshot = true,
            _ => eras.insert(place, Era::Snapshot),
        }
        let nodes = if dice.one_in(2) {
            validators
        } else {
            dice.pick(&Vec::from_iter(1..=validators))
        };
        let loss = match dice.below(6) {
            0 | 1 => DiskLoss::Tails {
                nodes,
                percent: dice.pick(&[0, 60, 100, 100]),
                is_clean: dice.one_in(2),
            },
            2 => DiskLoss::RevertWithMemory,
            _ => DiskLoss::Revert {
                nodes,
                with_registry: dice.one_in(2),
            },
        };
        Self {
            validators,
            has_archive: loss.needs_archive(validators) || dice.one_in(3),
            lacks_history: dice.one_in(3),
            eras,
            loss,
        }
    }
}
