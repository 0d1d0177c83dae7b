//! Heartbeats: nodes' reports about themselves and about one another.

use std::collections::BTreeMap;

use axolotl_common::{Height, NodeId, PublicKey, membership::MAX_MEMBERS, registry_api::Heartbeat};

use super::{
    MAX_REPORTED_PEERS, Now,
    disks::space,
    notices,
    observed::CAUGHT_UP_BLOCKS,
    registration::{FieldFault, Refusal},
    restart::Backoff,
    state::State,
};

impl State {
    /// Handles a heartbeat whose signature is valid.
    ///
    /// # Errors
    /// When the heartbeat is of another node or another incarnation, or is not the newest.
    pub fn heartbeat(
        &mut self,
        now: Now,
        wall_ms: u64,
        key: &PublicKey,
        beat: Heartbeat,
    ) -> Result<(), Refusal> {
        let node = self.speaks_for(key, &beat.node_id)?;
        let invalid = |field, fault| Err(Refusal::Invalid { field, fault });
        for (field, length, max) in [
            ("reachable", beat.reachable.len(), MAX_REPORTED_PEERS),
            ("votes", beat.votes.len(), MAX_MEMBERS),
            ("proposal_faults", beat.proposal_faults.len(), MAX_MEMBERS),
        ] {
            if length > max {
                return invalid(field, FieldFault::TooMany { max });
            }
        }
        notices::check("unfit", beat.unfit.as_ref())?;
        let known = node.record.incarnation;
        if beat.incarnation != known {
            return Err(Refusal::Incarnation {
                got: beat.incarnation,
                known,
            });
        }
        let last = node.live.beat.as_ref().map(|(_, beat)| beat.seq);
        if let Some(last) = last.filter(|last| beat.seq <= *last) {
            return Err(Refusal::Replay {
                what: "seq",
                got: beat.seq,
                last,
            });
        }
        let disk_limit = self.disk_limit(&node.record);
        let level = !beat.syncing && beat.height.0 + CAUGHT_UP_BLOCKS >= self.head(now).0;
        let joins = self
            .chain
            .as_ref()
            .is_some_and(|chain| !chain.validators.contains(key));
        if level && joins {
            self.spawns = Backoff::default();
        }
        if let Some(node) = self.by_key_mut(key) {
            node.live.heard = Some(now);
            node.live.heard_ms = wall_ms;
            node.live.head = beat.height;
            node.live.caught_up_since = match node.live.caught_up_since {
                Some(since) if level => Some(since),
                _ => level.then_some(now),
            };
            // What a node fetches to catch up is no trend.
            let resources = beat.resources.filter(|_| beat.catching_up.is_none());
            if let Some(resources) = resources {
                node.live.disk.add(now, space(&resources, disk_limit).0);
            }
            node.live.beat = Some((now, beat));
        }
        Ok(())
    }

    /// Returns the highest height that more living validators report to have reached than may lie. Where
    /// fewer validators report anything, returns the lowest height that they report.
    pub fn head(&self, now: Now) -> Height {
        let Some(chain) = &self.chain else {
            return Height::default();
        };
        let set = &chain.validators;
        let members = set.members().iter();
        let beats =
            members.filter_map(|member| self.by_key(&member.public_key)?.live.beat.as_ref());
        let in_time = |at: &Now| now.saturating_sub(*at) < self.rules.unhealthy_after;
        let heights = beats.filter(|(at, _)| in_time(at));
        let mut heights: Vec<Height> = heights.map(|(_, beat)| beat.height).collect();
        heights.sort_unstable();
        let liars = set.rule().byzantine_faults(set.len());
        let believed = heights.iter().rev().nth(liars).or(heights.first());
        believed.copied().unwrap_or_default()
    }

    /// Handles a heartbeat without a body: the node is alive, and its state is the one that it reported last.
    pub fn touch(&mut self, now: Now, wall_ms: u64, label: &NodeId) {
        if let Some(node) = self.nodes.get_mut(label) {
            node.live.heard = Some(now);
            node.live.heard_ms = wall_ms;
        }
    }

    /// Returns for each key the newest time at which a living, trusted node reported that it reaches this key.
    pub(super) fn reached(&self, now: Now) -> BTreeMap<PublicKey, Now> {
        let mut reached = BTreeMap::new();
        for node in self.nodes.values() {
            let Some((at, beat)) = &node.live.beat else {
                continue;
            };
            if now.saturating_sub(*at) >= self.rules.unhealthy_after
                || !self.is_trusted(&node.record)
            {
                continue;
            }
            let others = beat
                .reachable
                .iter()
                .filter(|k| **k != node.record.public_key);
            for key in others {
                let newest = reached.entry(*key).or_insert(*at);
                *newest = (*newest).max(*at);
            }
        }
        reached
    }
}
