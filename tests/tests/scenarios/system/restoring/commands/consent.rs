//! Decides whether a new timeline gives up only what an operator has agreed to lose.

use axolotl_common::{BlockRanges, Height, Timeline, TimelineAncestry};

use super::{
    inventory::{self, Holder, copies},
    laws::Law,
    ledger::Ledger,
    request::Request,
    world::{ARCHIVE, World},
};

/// A restore that was started, and the intact copies that it could use at that moment.
pub(super) struct Consent {
    /// The job of its command.
    pub(super) job: String,
    request: Request,
    /// The blocks with receipts that the chain must keep, since the command can continue above them.
    must_keep: BlockRanges,
    /// Whatever the command was given, or the site knows.
    sources: Vec<Holder>,
}

impl Consent {
    pub(super) fn new(world: &World, request: &Request, job: String) -> Self {
        let site = &world.site;
        let mut sources = inventory::take(world);
        sources.retain(|holder| {
            let is_archived = holder.is_in(ARCHIVE) && world.deployment.archiving.is_some();
            let was_given = site.known_sources.iter().any(|path| holder.is_in(path));
            !holder.is_damaged && (holder.is_in("chain") || is_archived || was_given)
        });

        // The operator chooses the last block by naming sources. The others only add history.
        let has_disowned = !site.host.list(&format!("{ARCHIVE}/disowned")).is_empty();
        let can_supply_last_block = |holder: &&Holder| {
            if holder.is_in(ARCHIVE) {
                return request.reads_archive(world) && !has_disowned;
            }
            let is_disk = holder.is_in("chain/nodes") || request.disks.contains(&holder.path);
            (is_disk && !world.has_damaged_disk)
                || request
                    .source
                    .as_ref()
                    .is_some_and(|source| holder.is_in(source))
        };
        let named = sources.iter().filter(can_supply_last_block);
        let reach = copies(named, &site.line, &world.ledger)
            .held_blocks()
            .last();

        let reach = reach
            .filter(|_| request.timeline.is_none())
            .unwrap_or_default();
        let last_kept = request
            .height
            .map_or(reach, |height| reach.min(Height(height)));
        let with_receipts = world.ledger.blocks_with_receipts(&site.line);

        Self {
            job,
            request: request.clone(),
            must_keep: with_receipts.intersection(&BlockRanges::of(Height(0), last_kept)),
            sources,
        }
    }

    fn holds(&self, block: Height, line: &TimelineAncestry, ledger: &Ledger) -> bool {
        copies(&self.sources, line, ledger)
            .held_blocks()
            .contains(block)
    }

    /// Returns the lowest block that the sources can bring back to the chain on `line`.
    fn floor(&self, line: &TimelineAncestry, ledger: &Ledger) -> Height {
        let (_, base) = newest_base(line);
        let mut copies = copies(&self.sources, line, ledger);

        // The chain continues above this block, so some source had it.
        copies.add("the restart", BlockRanges::of(base, base));
        copies.oldest_restorable(base).unwrap_or(base)
    }
}

/// Returns the last block before the newest timeline of a line, with the timeline of that block.
fn newest_base(line: &TimelineAncestry) -> (Timeline, Height) {
    let height = Height(line.current().first_height.0.saturating_sub(1));
    (line.at(height), height)
}

/// Checks the change of the site to another line, and then expects that line of it.
pub(super) fn accept_line(world: &mut World, line: TimelineAncestry) -> anyhow::Result<()> {
    let site = &mut world.site;
    let ledger = &world.ledger;
    let base = newest_base(&line);
    let change = format!(
        "timeline {} continues above block {} of timeline {}",
        line.current().first_epoch,
        base.1,
        base.0.first_epoch
    );
    site.host.note(&change);

    let had_receipts = ledger.blocks_with_receipts(&site.line);
    let kept = axolotl_common::copies::shared_blocks(&line, &site.line, &had_receipts);
    let lost = had_receipts.without(&kept);
    let evidence = format!("{change}, and gives up the receipts of {lost}");

    let Some((newest, earlier)) = site.consents.split_last() else {
        return Err(Law::ReceiptsStay.broken(&format!("without a restore, {evidence}")));
    };

    let abandoned = Some(site.line.current().first_epoch.0);
    let names_timeline = |one: &Consent| one.request.timeline == abandoned;
    if site.newest_base == Some(base) && !site.consents.iter().any(names_timeline) {
        return Err(Law::RepeatingFinishes.broken(&format!("for the second time, {evidence}")));
    }

    // A restore takes the latest timeline of its sources, which may not be one of this site's.
    let parent = line.0.iter().rev().nth(1);
    let continues_site = parent.is_none_or(|parent| site.line.0.contains(parent));
    let covers_loss = |one: &Consent| one.must_keep.intersection(&lost).is_empty();
    if continues_site && !site.consents.iter().any(covers_loss) {
        return Err(Law::ServedOrRed.broken(&format!("{evidence}, some of which a source holds")));
    }

    // An earlier command may have made this restart unseen, if its sources had the last block.
    let possible = earlier
        .iter()
        .filter(|one| one.holds(base.1, &line, ledger));
    let floors = possible.map(|one| one.floor(&line, ledger));
    let floor = floors.fold(newest.floor(&line, ledger), Height::max);

    // A command restarts the chain once. Of several, it is unknown which has done so.
    if earlier.is_empty() {
        site.consents.clear();
    }
    site.host
        .note(&format!("its sources reach back to block {floor}"));
    site.floor = floor;
    site.newest_base = Some(base);
    site.line = line;
    site.is_newly_restarted = true;
    Ok(())
}
