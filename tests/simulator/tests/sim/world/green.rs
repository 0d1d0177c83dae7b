//! Compares a passing `status --check --strict` with what the run knows.

use axolotl_common::registry_api::{StatusCheckStrictness, StatusResponse, ZoneLossEffect};

use super::World;
use crate::sim::{
    invariants::Violation,
    ledger::number_of,
    net::Micros,
    node::{Node, Reply},
};

pub(super) const CHECK_INTERVAL: Micros = 4_000_000;
/// For how long the check may pass wrongly (docs/monitoring.md).
pub(super) const DETECTION_TIME: Micros = 30_000_000;

#[derive(Debug, Default)]
pub(super) struct GreenWatch {
    next_check: Micros,
    /// Since when every check has passed wrongly.
    wrong_since: Option<Micros>,
}

impl World {
    pub(super) fn check_green(&mut self, which: Reply) -> Result<(), Violation> {
        if self.now < self.green.next_check {
            return Ok(());
        }
        self.green.next_check = self.now + CHECK_INTERVAL;
        let status = self.input(which, false, |core, at| {
            core.monitoring().status(at, Vec::new(), Vec::new())
        })?;
        let mut warnings = status.iter().flat_map(|status| &status.warnings);
        if warnings.any(|warning| warning.code == "history_missing") {
            self.count("history missed");
        }

        let green = status.filter(|status| {
            !status
                .health_conditions
                .iter()
                .any(|one| one.fails(StatusCheckStrictness::Strict))
        });
        let Some(fault) = green.and_then(|status| self.hidden_fault(&status)) else {
            self.green.wrong_since = None;
            return Ok(());
        };
        match self.now - *self.green.wrong_since.get_or_insert(self.now) > DETECTION_TIME {
            true => self.broken("green", format!("the strict check passes, but {fault}")),
            false => Ok(()),
        }
    }

    fn hidden_fault(&self, status: &StatusResponse) -> Option<String> {
        let chain = self.newest_chain();
        let votes = |node: &&Node| {
            node.running.is_some() && !node.is_unfit() && !self.lasting.is_hung(node.number)
        };
        let seated = chain
            .set
            .members()
            .iter()
            .filter_map(|member| self.nodes.get(number_of(member)));
        let voting = seated.filter(votes).count();
        if voting < status.target_validators {
            return Some(format!(
                "{voting} of {} validators vote",
                status.target_validators
            ));
        }
        let mut running = self.nodes.iter().filter(|node| node.running.is_some());
        if !running.any(|node| node.disk.chain.height() >= chain.height()) {
            return Some(format!("no running node has block {}", chain.height()));
        }
        let mut running = self.nodes.iter().filter(|node| node.running.is_some());
        if !self.machine.is_floor_raised && !running.any(|node| node.disk.chain.holds_all()) {
            return Some("no running node has the first block".to_owned());
        }
        let mut tolerated = status
            .healing_readiness
            .loss_forecasts
            .iter()
            .filter(|one| one.effect_of_loss == ZoneLossEffect::Replacement);
        let fatal =
            tolerated.find(|one| voting < chain.set.quorum() + one.assumed_lost_nodes.len())?;
        Some(format!(
            "the loss of {:?} would halt the chain",
            fatal.assumed_lost_nodes
        ))
    }
}
