//! Draws the arguments of `axolotl restore`.

use std::fmt;

use axolotl_tests::Dice;

use super::{
    super::CONSENTS,
    inventory::{disks_in, objects_in},
    world::{ARCHIVE, BACKUPS, DISKS, World},
};

/// Where `--unpack` writes.
pub(super) const UNPACKED: &str = "unpacked";

/// What a restore does with its plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Start,
    NoStart,
    DryRun,
    Unpack,
}

#[derive(Clone, Debug)]
pub(super) struct Request {
    /// `None` leaves it to the site's settings.
    pub(super) source: Option<String>,
    pub(super) disks: Vec<String>,
    pub(super) height: Option<u64>,
    pub(super) timeline: Option<u64>,
    pub(super) mode: Mode,
    nodes: Option<u64>,
    spares: Option<u64>,
}

impl Request {
    /// Returns the restore that has no flags but the consents.
    pub(super) fn plain(source: Option<String>) -> Self {
        Self {
            source,
            disks: Vec::new(),
            height: None,
            timeline: None,
            mode: Mode::Start,
            nodes: None,
            spares: None,
        }
    }

    pub(super) fn draw(world: &World, has_home: bool, dice: &mut Dice) -> Self {
        let mut request = Self::plain(draw_source(world, has_home, dice));
        let site = &world.site;

        for disk in [
            disks_in(&site.host, "follower"),
            disks_in(&site.host, DISKS),
        ]
        .concat()
        {
            if !dice.one_in(3) {
                request.disks.push(disk);
            }
        }

        // Only an archive has a choice of blocks. The recent ones are above its oldest base.
        let reads_archive = request.reads_archive(world);
        let receipts = world.ledger.receipts_on(&site.line);
        let recent = &receipts[receipts.len().saturating_sub(4)..];
        if reads_archive && !recent.is_empty() && dice.one_in(2) {
            request.height = Some(dice.pick(recent).block_number);
        } else if reads_archive && dice.one_in(3) {
            let later = site.line.0.iter().map(|timeline| timeline.first_epoch.0);
            request.timeline = Some(dice.pick(&Vec::from_iter(later.chain([0]))));
        }

        request.mode = dice.weighted(&[
            (Mode::Start, 14),
            (Mode::NoStart, 3),
            (Mode::DryRun, 1),
            (Mode::Unpack, 1),
        ]);
        request.nodes = dice.one_in(8).then(|| 1 + dice.below(2));
        request.spares = dice.one_in(8).then(|| dice.below(2));
        request
    }

    /// Returns the restore of a site whose nodes are started by hand.
    pub(super) fn with_mode(self, mode: Mode) -> Self {
        Self {
            mode,
            nodes: None,
            spares: None,
            ..self
        }
    }

    pub(super) fn reads_archive(&self, world: &World) -> bool {
        match &self.source {
            Some(source) => source == ARCHIVE,
            None => world.deployment.archiving.is_some(),
        }
    }

    /// Returns the backups and disks that the command is given.
    pub(super) fn sources(&self, world: &World) -> Vec<String> {
        let mut sources = self.disks.clone();
        if self.source.as_deref() == Some(BACKUPS) {
            let backups = world.existing_backups();
            sources.extend(backups.iter().map(|backup| backup.path.clone()));
            let packs = objects_in(&world.site.host, BACKUPS);
            sources.extend(packs.into_iter().map(|pack| pack.path));
        } else {
            sources.extend(self.source.clone());
        }
        sources
    }

    /// Whether the command may change the site.
    pub(super) fn changes_site(&self) -> bool {
        matches!(self.mode, Mode::Start | Mode::NoStart)
    }
}

fn draw_source(world: &World, has_home: bool, dice: &mut Dice) -> Option<String> {
    let backups = world.existing_backups();
    let newest = backups.last().map(|backup| backup.path.clone());
    let any = (!backups.is_empty()).then(|| dice.pick(&backups).path.clone());
    let archive = world.has_archive().then(|| ARCHIVE.to_owned());
    let all = (!backups.is_empty()).then(|| BACKUPS.to_owned());

    let mut choices = vec![(archive, 8), (newest, 3), (any, 1), (all, 1)];
    choices.retain(|(source, _)| source.is_some());
    if has_home || choices.is_empty() {
        choices.push((None, 1));
    }
    dice.weighted(&choices)
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let source = self.source.as_deref().unwrap_or_default();
        write!(f, "restore {source} --password-file pass {CONSENTS}")?;

        for disk in &self.disks {
            write!(f, " --disk {disk}")?;
        }
        for (flag, value) in [
            ("height", self.height),
            ("timeline", self.timeline),
            ("nodes", self.nodes),
            ("spares", self.spares),
        ] {
            if let Some(value) = value {
                write!(f, " --{flag} {value}")?;
            }
        }

        match self.mode {
            Mode::Start => f.write_str(" --timeout 60s"),
            Mode::NoStart => f.write_str(" --no-start"),
            Mode::DryRun => f.write_str(" --dry-run"),
            Mode::Unpack => write!(f, " --unpack {UNPACKED}"),
        }
    }
}
