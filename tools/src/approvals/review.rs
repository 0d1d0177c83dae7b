//! What an approver sees before signing. The record or its motion is hashed here, and all that it changes is read from it.

#[cfg(test)]
mod tests;

use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, ensure};
use axolotl_client::{output, table};
use axolotl_common::{
    ChainId, ChainRef, EpochRecord, ParamsChange, ValidatorSet,
    membership::RecordKind,
    owners::{Motion, OwnerSeatShare, check_succession},
    params::GenesisOnlyParams,
    proposal::{approvers, describe, newly_barred},
    registry_api::{OfflineRecordReviewData, PendingRecordReport, SeatReport},
};
use serde::Serialize;

/// Tells an approver which part of the review is no part of a motion.
const MOTION_NOTE: &str = "The nodes above are those of today. Your approval stays valid when owners move their seats to other nodes,\n\
    and the validators that a removed owner has by then are barred too.\n";

/// A change whose report matches its record. As JSON it reads as a [`PendingRecordReport`] again.
#[derive(Debug, Serialize)]
pub(crate) struct Reviewed {
    #[serde(flatten)]
    pub(crate) report: PendingRecordReport,
    pub(crate) approved_by: Vec<String>,
    /// The quorum once the record is in force.
    quorum: usize,
    warnings: Vec<String>,
    pub(super) review: OfflineRecordReviewData,
    #[serde(skip)]
    pub(super) chain: ChainRef,
    #[serde(skip)]
    old: ValidatorSet,
}

impl TryFrom<PendingRecordReport> for Reviewed {
    type Error = anyhow::Error;

    fn try_from(claimed: PendingRecordReport) -> anyhow::Result<Self> {
        let review = *claimed.offline_review_data.context(
            "the record itself is missing, so it cannot be checked; ask a node of this release",
        )?;
        let chain = ChainRef {
            id: ChainId(review.chain_id),
            genesis_hash: review.genesis_hash,
        };
        let (signed, record) = (&review.signed_record, &review.signed_record.record);
        let [old, new] = [&review.predecessor_record, record]
            .map(|record| ValidatorSet::new(&chain, record, review.quorum_rule));
        ensure!(
            record.approval_hash(&chain) == claimed.record_hash
                && record.predecessor_hash == old.record_hash()
                && record.kind.is_planned(),
            "record {}: its contents do not match its hash; do not approve it, and fetch it again from a node of your own",
            claimed.record_hash
        );
        check_succession(&chain, &old, record)
            .with_context(|| format!("record {}", claimed.record_hash))?;
        let mut warnings = seat_warnings(&old, &new);
        warnings.extend(rule_warnings(&review));
        Ok(Self {
            report: PendingRecordReport::new(signed, claimed.record_hash, &old, claimed.waits_for),
            approved_by: approvers(&chain, review.offline_keys.as_ref(), &old, signed),
            quorum: new.quorum(),
            warnings,
            review,
            chain,
            old,
        })
    }
}

impl Reviewed {
    fn record(&self) -> &EpochRecord {
        &self.review.signed_record.record
    }

    /// Returns everything that an approver agrees to.
    pub(crate) fn describe(&self) -> String {
        let (report, record, old) = (&self.report, self.record(), &self.old);
        let motion = record.motion();
        let mut facts = vec![
            (self.subject(), report.record_hash.to_string()),
            (
                "Chain",
                format!("{} (genesis {})", self.chain.id, self.chain.genesis_hash),
            ),
            match motion {
                Some(motion) => ("Expires", expiry_text(motion)),
                None => ("Epoch", report.epoch.to_string()),
            },
            ("Change", describe(old, record)),
        ];
        facts.extend(
            self.parameters()
                .into_iter()
                .map(|line| ("Parameter", line)),
        );
        let (before, after) = (old.ownership(), record.ownership.as_deref());
        for (name, keys) in [
            ("Bars", newly_barred(before, after)),
            ("Unbars", newly_barred(after, before)),
        ] {
            facts.extend(keys.iter().map(|key| (name, key.to_string())));
        }
        facts.push((
            "Quorum",
            format!(
                "{} of {} -> {} of {}",
                old.quorum(),
                old.len(),
                self.quorum,
                record.members.len()
            ),
        ));
        facts.extend(
            self.warnings
                .iter()
                .map(|warning| ("Warning", warning.clone())),
        );
        facts.push((
            "Approvals",
            if self.approved_by.is_empty() {
                "none".to_owned()
            } else {
                self.approved_by.join(", ")
            },
        ));
        facts.extend(
            report
                .waits_for
                .as_ref()
                .map(|why| ("Waits for", why.message.clone())),
        );
        if report.resulting_owners.is_empty() {
            let gains = record
                .members
                .iter()
                .filter(|member| !old.members().contains(member));
            facts.extend(gains.map(|member| {
                (
                    "New key",
                    format!("{} {}", member.node_id, member.public_key),
                )
            }));
            return table::facts(&facts);
        }
        let seat = |seat: &SeatReport| {
            [
                seat.owner.to_string(),
                seat.node_id.to_string(),
                seat.public_key.to_string(),
            ]
            .map(table::plain)
        };
        let seats: Vec<_> = report.resulting_seats.iter().map(seat).collect();
        let mut sections = vec![
            table::facts(&facts),
            self.owners(),
            table::render(["SEAT OF", "NODE", "NODE KEY"], &seats, false),
        ];
        sections.extend(motion.map(|_| MOTION_NOTE.to_owned()));
        sections.join("\n")
    }

    /// Returns what the approver signs.
    fn subject(&self) -> &'static str {
        match self.record().motion() {
            Some(_) => "Motion",
            None => "Record",
        }
    }

    /// Returns each parameter that the record sets, with its old and its new value.
    fn parameters(&self) -> Vec<String> {
        let schedule = &self.review.params_before_record;
        let old = schedule.newest().entries();
        let new = match self.record().kind.params() {
            Some(ParamsChange::Set(request)) => request.new_values.entries(),
            Some(ParamsChange::Cancel | ParamsChange::Revoke) => schedule
                .in_force
                .entries()
                .into_iter()
                .filter(|entry| !old.contains(entry))
                .collect(),
            _ => Vec::new(),
        };
        let line = |(param, after)| {
            let before = old
                .iter()
                .find(|(other, _)| *other == param)
                .map_or("", |(_, value)| value);
            format!("{param}: {before} -> {after}")
        };
        new.into_iter().map(line).collect()
    }

    fn owners(&self) -> String {
        let (old, new) = (
            self.old
                .ownership()
                .map(|owned| owned.shares())
                .unwrap_or_default(),
            &self.report.resulting_owners,
        );
        let row = |share: &OwnerSeatShare, state: String| {
            [
                share.name.to_string(),
                share.key.to_string(),
                share.seat_count.to_string(),
                state,
            ]
            .map(table::plain)
        };
        let after = new.iter().map(|share| {
            let state = match old.iter().find(|before| before.name == share.name) {
                None => "new".to_owned(),
                Some(before) if before.key != share.key => "new key".to_owned(),
                Some(before) if before.seat_count != share.seat_count => {
                    format!("had {}", before.seat_count)
                }
                Some(_) => String::new(),
            };
            row(share, state)
        });
        let removed = old
            .iter()
            .filter(|share| new.iter().all(|kept| kept.name != share.name));
        let rows: Vec<_> = after
            .chain(removed.map(|share| row(share, "removed".to_owned())))
            .collect();
        table::render(["OWNER", "KEY", "SEATS", "CHANGE"], &rows, false)
    }
}

fn expiry_text(motion: &Motion) -> String {
    let time = UNIX_EPOCH.checked_add(Duration::from_secs(motion.expires_at));
    time.map_or_else(|| "never".to_owned(), output::time_text)
}

fn seat_warnings(old: &ValidatorSet, new: &ValidatorSet) -> Vec<String> {
    let (n, occupied, quorum) = (new.len(), new.occupants().count(), new.quorum());
    let (mut warnings, moves_seats) = (Vec::new(), old.members() != new.members());
    if moves_seats && occupied <= quorum {
        warnings.push(format!("{occupied} of {n} seats would be occupied and the quorum is {quorum}, so one failure would halt the chain"));
    }
    let shares = new
        .ownership()
        .filter(|_| moves_seats || old.ownership().is_none())
        .into_iter()
        .flat_map(|owned| owned.shares());
    let large: Vec<String> = shares
        .filter(|share| 3 * share.seat_count >= n)
        .map(|share| share.name.to_string())
        .collect();
    if !large.is_empty() {
        warnings.push(format!(
            "an owner of a third of the seats can block every change, also by losing its key: {}",
            large.join(", ")
        ));
    }
    if moves_seats || old.fault_model() != new.fault_model() {
        warnings.extend(new.fault_model().warning(new.rule(), n));
    }
    if (old.ownership().is_some(), old.charter().is_some())
        != (new.ownership().is_some(), new.charter().is_some())
    {
        warnings.push("this cannot be undone, and nodes of a release that does not support it stop following the chain".to_owned());
    }
    warnings
}

fn rule_warnings(review: &OfflineRecordReviewData) -> Vec<String> {
    let (kind, before) = (
        &review.signed_record.record.kind,
        review.params_before_record.newest(),
    );
    if matches!(kind, RecordKind::Fork(change) if change.fork().is_some()) {
        return vec!["a fork cannot be undone once its height has come".to_owned()];
    }
    let Some(request) = kind.params().and_then(ParamsChange::request) else {
        return Vec::new();
    };
    let fixed = GenesisOnlyParams {
        timing: review.timing.clone(),
        max_log_bytes_per_block: None,
    };
    let mut warnings: Vec<String> = fixed
        .warnings(&before.updated(&request.new_values))
        .iter()
        .map(ToString::to_string)
        .collect();
    if let Some(release) = request.new_values.oldest_release {
        warnings.push(format!(
            "this cannot be undone: nodes and followers of releases before {release} stop, and cannot open their data"
        ));
    }
    if let Some(contract) = request.new_values.account_rules {
        let effect = match contract.non_zero() {
            Some(_) => {
                "this contract can refuse every sender but the administrators. Compare its address digit by digit"
            }
            None => "senders that the account rules have refused can send again",
        };
        warnings.push(effect.to_owned());
    }
    if request.new_values.administrator_changes().is_some() {
        let effect = if before.requires_account_roles {
            "these accounts become administrators, or after `-` lose their role; other administrators stay"
        } else {
            "permissions cannot be switched off, and at first only these administrators can send transactions"
        };
        warnings.push(format!("{effect}. Compare each address digit by digit"));
    }
    warnings
}
