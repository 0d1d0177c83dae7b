//! The disasters of backups with which some runs end.

use axolotl_tests::Dice;

use super::{
    deployment::Launcher,
    schedules,
    storage::Writer,
    successor::{self, Fate},
    world::World,
};

#[derive(Clone, Copy, Debug)]
pub(super) enum Ending {
    /// The writers of a site's backup, of its restored copy's, and of the first site's next one.
    TwoSchedules([Writer; 3]),
    /// The writers of three backups of one site, among them both kinds.
    SinglesBesideArchive([Writer; 3]),
    MovedChainIsLost,
}

impl Ending {
    /// The fixed seeds of the search draw none of these numbers, and so keep their own endings.
    pub(super) fn draw(dice: &mut Dice) -> Option<Self> {
        match dice.below(15) {
            0..=1 => Some(Self::TwoSchedules([(); 3].map(|()| Writer::draw(dice)))),
            5..=6 => {
                let mut writers = [Writer::OLD, Writer::SCHEDULE, Writer::draw(dice)];
                dice.shuffle(&mut writers);
                Some(Self::SinglesBesideArchive(writers))
            }
            7..=8 => Some(Self::MovedChainIsLost),
            _ => None,
        }
    }

    pub(super) fn is_possible(self, world: &World) -> bool {
        match self {
            // An import needs every block.
            Self::MovedChainIsLost => !world.deployment.lacks_first_blocks,
            _ => world.deployment.launcher == Launcher::Up,
        }
    }

    /// Returns whether it has reached its last restore. Earlier damage may prevent that.
    pub(super) async fn perform(self, world: &mut World, dice: &mut Dice) -> anyhow::Result<bool> {
        world.site.host.note(&format!("ENDING: {self:?}"));
        match self {
            Self::TwoSchedules(writers) => {
                Box::pin(schedules::share_directory(world, writers, dice)).await
            }
            Self::SinglesBesideArchive(writers) => {
                Box::pin(schedules::mix_backups(world, writers, dice)).await
            }
            Self::MovedChainIsLost => {
                Box::pin(successor::found(world, Fate::LosesMachine, dice)).await
            }
        }
    }
}
