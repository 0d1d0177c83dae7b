//! The allow lists of Subnet-EVM and Polygon Edge, and the roles that they become.
//!
//! Both clients keep one list for senders and one for deployers, each with its own administrators.
//! Axolotl has one role for each account. No account gets a right that the old chain denied it.

use std::collections::BTreeSet;

use alloy_primitives::{Address, B256, U256, address};

use super::{
    fields::{ForeignSetting, SettingFault, UntranslatedSettings},
    report::{FieldDeviationReason, ImportReport},
};
use crate::permissions::RoleMembers;

/// The most members that a list in a dump may have. Their roles take about 40 MB of memory.
pub(super) const MAX_MEMBERS: usize = 100_000;

/// Accounts in whose storage both clients keep the lists, with a slot for each member.
const DEPLOYERS_ADDRESS: Address = address!("0200000000000000000000000000000000000000");
const SENDERS_ADDRESS: Address = address!("0200000000000000000000000000000000000002");

/// The values of a member's slot, which encode the member's role.
const ENABLED: u8 = 1;
const ADMIN: u8 = 2;
const MANAGER: u8 = 3;

/// The allow list for senders, or the one for deployers.
#[derive(Default)]
pub(super) struct AllowList {
    /// Every account on the list, whatever its role.
    members: BTreeSet<Address>,
    admins: BTreeSet<Address>,
    has_managers: bool,
    /// Whether the list was read from a state dump instead of the genesis.
    is_from_state_dump: bool,
}

impl AllowList {
    fn add(&mut self, account: Address, role: u8) {
        // Skip the zero address, because in Axolotl's roles it would stand for everybody.
        if account.is_zero() || ![ENABLED, ADMIN, MANAGER].contains(&role) {
            return;
        }
        self.members.insert(account);
        self.has_managers |= role == MANAGER;
        if role == ADMIN {
            self.admins.insert(account);
        }
    }

    /// Adds a slot of the list's account. Returns `false` when the list is too long.
    pub(super) fn add_slot(&mut self, slot: B256, value: U256) -> bool {
        let account = Address::from_word(slot);
        if account.into_word() == slot {
            self.add(account, value.saturating_to());
        }
        self.members.len() <= MAX_MEMBERS
    }

    /// Removes the settings under `keys` from `fields`, and returns the list that they define.
    fn take(
        fields: &mut UntranslatedSettings,
        keys: &[&str],
        report: &mut ImportReport,
    ) -> Result<Option<Self>, SettingFault> {
        let mut found: Option<Self> = None;
        for field in keys.iter().flat_map(|key| fields.take_subtree(key)) {
            let list = found.get_or_insert_default();
            let roles = [
                ("adminaddresses", ADMIN),
                ("manageraddresses", MANAGER),
                ("enabledaddresses", ENABLED),
                ("deployment", ENABLED),
            ];
            if let Some((_, role)) = roles
                .into_iter()
                .find(|(name, _)| field.normalized_path_ends_with(name))
            {
                for account in field.addresses()? {
                    list.add(account, role);
                }
                report.translated(
                    &field.path_as_written,
                    None,
                    "axolotl.permissions",
                    true.into(),
                    None,
                );
            } else if field.normalized_path_ends_with("blocktimestamp") {
                let why = (field.number()? > 0).then_some(FieldDeviationReason::FromBlockZero);
                report.translated(
                    &field.path_as_written,
                    Some(field.value),
                    "axolotl.permissions",
                    true.into(),
                    why,
                );
            } else if !field.value.is_object() {
                return Err(SettingFault::restriction(&field));
            }
        }
        Ok(found)
    }
}

/// The lists that a chain has.
#[derive(Default)]
pub(super) struct AllowLists {
    senders: Option<AllowList>,
    deployers: Option<AllowList>,
}

impl AllowLists {
    /// Takes the lists out of a genesis.
    pub(super) fn take(
        fields: &mut UntranslatedSettings,
        report: &mut ImportReport,
    ) -> Result<Self, SettingFault> {
        let senders = [".config.txallowlistconfig", ".params.transactionsallowlist"];
        let deployers = [
            ".config.contractdeployerallowlistconfig",
            ".params.contractdeployerallowlist",
            ".params.whitelists.deployment",
        ];
        // The list of older releases of Polygon Edge is off while it is empty.
        let is_off = |field: &ForeignSetting| {
            field.normalized_path_ends_with("whitelists.deployment")
                && field.value.as_array().is_some_and(Vec::is_empty)
        };
        for field in fields.take_all(is_off) {
            report.unsupported(&field.path_as_written, FieldDeviationReason::Unset);
        }
        Ok(Self {
            senders: AllowList::take(fields, &senders, report)?,
            deployers: AllowList::take(fields, &deployers, report)?,
        })
    }

    /// Returns an empty list to fill, if `account` is one whose storage holds an allow list. The
    /// new list replaces the one from the genesis, whose members may have been removed since.
    pub(super) fn reset_for_account(&mut self, account: &Address) -> Option<&mut AllowList> {
        let list = match *account {
            SENDERS_ADDRESS => &mut self.senders,
            DEPLOYERS_ADDRESS => &mut self.deployers,
            _ => return None,
        };
        Some(list.insert(AllowList {
            is_from_state_dump: true,
            ..AllowList::default()
        }))
    }

    /// Drops the lists that a complete state does not hold. Subnet-EVM deletes a list's account
    /// when it switches the list off.
    pub(super) fn drop_lists_absent_from_state(&mut self, report: &mut ImportReport) {
        for list in [&mut self.senders, &mut self.deployers] {
            if list.take_if(|list| !list.is_from_state_dump).is_some() {
                report.differs("allow lists", FieldDeviationReason::ListOff);
            }
        }
        if self.senders.is_none() && self.deployers.is_none() {
            report.supersede("axolotl.permissions");
        }
    }

    /// Returns who gets which role.
    pub(super) fn members(self, report: &mut ImportReport) -> RoleMembers {
        let lists = || self.senders.iter().chain(&self.deployers);

        // An administrator assigns all roles on the new chain, so it must have administered every
        // list on the old one.
        let admins = lists().flat_map(|list| &list.admins).copied();
        let (administrators, demoted): (BTreeSet<_>, BTreeSet<_>) =
            admins.partition(|admin| lists().all(|list| list.admins.contains(admin)));

        for (applies, reason) in [
            (
                lists().any(|list| list.is_from_state_dump),
                FieldDeviationReason::ListsFromState,
            ),
            (
                lists().any(|list| list.has_managers) || !demoted.is_empty(),
                FieldDeviationReason::Administrators,
            ),
            (
                lists().next().is_some(),
                FieldDeviationReason::PermissionsContract,
            ),
        ] {
            if applies {
                report.differs("allow lists", reason);
            }
        }

        let senders = self.senders.map(|list| list.members);
        // A deployer had to be on both lists.
        let deployers = self.deployers.map(|list| match &senders {
            Some(senders) => &list.members & senders,
            None => list.members,
        });
        RoleMembers {
            administrators,
            sender_allow_list: senders,
            deployer_allow_list: deployers,
        }
    }
}
