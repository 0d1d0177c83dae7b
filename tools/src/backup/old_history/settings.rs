//! Learns from the settings where the old blocks are, and whether they are given up.

use std::path::PathBuf;

use axolotl_archive::Archive;
use axolotl_common::registry_backup;
use axolotl_registry::backup::Contents;
use axolotl_service::http_client::is_loopback;
use axolotl_settings::{
    Role, SettingSources,
    saved::{SavedSettings, SettingsOrigin},
    without::{WITHOUT, Waiver, Without},
};

use super::sources::OldBlockSource;
use crate::{
    backup::BackupJob,
    locate::{ChainSearchPurpose, LocatedChain},
};

/// The gateway, as the registry reaches it under Compose and Helm.
const GATEWAY_SERVICE: &str = "gateway:8545";

/// Where a command runs, seen from the chain's registry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CommandLocation {
    /// Its files and loopback addresses are not those that the chain's settings mean.
    OtherMachine,
    SameMachine,
    /// In the registry's container, which reaches the gateway by its service's name.
    SameContainer,
}

/// The command's own settings, which take precedence, and the chain's.
pub(super) struct OldHistorySettings<'a> {
    pub(super) own: &'a SettingSources,
    pub(super) saved: Option<SavedSettings>,
    pub(super) location: CommandLocation,
    /// The URL and the token file of the chain's gateway on this machine, if one was found.
    pub(super) local_gateway: Option<(String, Option<PathBuf>)>,
}

/// Returns whether the old blocks that a backup cannot get are given up. An entry for the gateway
/// alone does not count: it has other reasons, such as an index that cannot be confirmed.
pub(super) fn is_given_up(own: &SettingSources, saved: Option<&SavedSettings>) -> bool {
    let own = own.get(Role::Registry, WITHOUT).map(|value| value.text);
    let saved = saved.and_then(|saved| saved.get(Role::Registry, WITHOUT));
    own.iter()
        .chain(saved.map(|setting| &setting.value))
        .any(|text| Without::from_text(text).has(Waiver::OldHistory))
}

impl<'a> OldHistorySettings<'a> {
    /// Takes the chain's settings from the registry's backup in the archive. Without the password,
    /// only those of a chain that `axolotl up` runs on this machine are known.
    pub(super) fn of(job: &'a BackupJob, archive: &Archive) -> Self {
        let own = &job.setting_sources;
        let local = match job.args.chain.registry.named() {
            Some(_) => None,
            None => match job.args.chain.find(own, ChainSearchPurpose::Backup) {
                Ok(LocatedChain::Local(chain)) => Some(chain),
                _ => None,
            },
        };

        let archived = || {
            let file = archive.registry().ok()?;
            let (_, json) = registry_backup::decrypt(job.password.as_ref()?, &file).ok()?;
            serde_json::from_slice::<Contents>(&json).ok()?.settings
        };
        let of_launcher = || {
            let origin = SettingsOrigin::of_stopped_registry(local.as_ref()?.data_dir()?)?;
            origin.read().ok()
        };
        let saved = of_launcher().or_else(archived);

        // Only the chart gives a registry in Kubernetes the gateway's settings too.
        let is_in_chart = job.args.is_supervised_by_registry
            && saved.as_ref().is_some_and(|saved| {
                let runtime = saved.get(Role::Registry, "RUNTIME");
                saved.is_complete() && runtime.is_some_and(|runtime| runtime.value == "kubernetes")
            });
        let is_in_compose = own.is_in_compose || job.args.destination_dir_on_host.is_some();
        let location = if is_in_chart || is_in_compose {
            CommandLocation::SameContainer
        } else if local.is_some() {
            CommandLocation::SameMachine
        } else {
            CommandLocation::OtherMachine
        };

        Self {
            own,
            saved,
            location,
            local_gateway: local.and_then(|chain| chain.endpoint().ok()),
        }
    }

    pub(super) fn is_given_up(&self) -> bool {
        is_given_up(self.own, self.saved.as_ref())
    }

    fn own(&self, role: Role, name: &str) -> Option<String> {
        self.own.get(role, name).map(|value| value.text)
    }

    fn saved(&self, role: Role, name: &str) -> Option<String> {
        Some(self.saved.as_ref()?.get(role, name)?.value.clone())
    }

    /// Returns a setting that means something only on its own machine, such as a file.
    fn local(&self, role: Role, name: &str) -> Option<String> {
        let is_local = self.location != CommandLocation::OtherMachine;
        self.own(role, name)
            .or_else(|| self.saved(role, name).filter(|_| is_local))
    }

    /// Returns the URLs that a setting has, without one that means another machine's loopback
    /// address: its credentials would go to whatever listens on ours.
    fn urls(&self, role: Role, name: &str) -> Vec<String> {
        let is_local = self.location != CommandLocation::OtherMachine;
        let saved = self.saved(role, name);
        let saved = saved.filter(|url| is_local || !is_loopback(url));

        let mut urls = Vec::from_iter(self.own(role, name).into_iter().chain(saved));
        urls.dedup();
        urls
    }

    /// Returns the places to try, the most direct first.
    pub(super) fn sources(&self) -> Vec<OldBlockSource> {
        let ca_file = |role| self.local(role, "CA_FILE").map(PathBuf::from);
        let history_urls = self.urls(Role::Gateway, "HISTORY_URL").into_iter();
        let mut sources = Vec::from_iter(history_urls.map(|text| OldBlockSource::HistoryUrl {
            text,
            proxy: self.local(Role::Gateway, "OUTBOUND_PROXY"),
            no_proxy: self.local(Role::Gateway, "NO_PROXY"),
            ca_file: ca_file(Role::Gateway),
        }));

        let is_gateway_without_history = self.saved.as_ref().is_some_and(|saved| {
            saved.is_complete() && saved.get(Role::Gateway, "HISTORY_URL").is_none()
        });
        if is_gateway_without_history {
            return sources;
        }

        let token_file = self.local(Role::Gateway, "GATEWAY_TOKEN_FILE");
        let token_file = token_file.map(PathBuf::from);
        let gateway = |url: String, token_file, is_service_name| OldBlockSource::Gateway {
            url,
            token_file,
            ca_file: ca_file(Role::Registry),
            is_service_name,
        };
        let has_tls = self.saved(Role::Gateway, "TLS_CERT_FILE").is_some();
        let scheme = if has_tls { "https" } else { "http" };

        // No port is guessed, because another program could listen there, and would get the token.
        sources.extend(match (self.location, self.local_gateway.clone()) {
            (CommandLocation::SameContainer, _) => {
                let url = format!("{scheme}://{GATEWAY_SERVICE}");
                Some(gateway(url, token_file.clone(), true))
            }
            (CommandLocation::SameMachine, Some((url, its_token_file))) => {
                Some(gateway(url, its_token_file.or(token_file.clone()), false))
            }
            (CommandLocation::SameMachine, None) => {
                let port = self.saved(Role::Registry, "GATEWAY_PORT");
                let url = port.map(|port| format!("{scheme}://127.0.0.1:{port}"));
                url.map(|url| gateway(url, token_file.clone(), false))
            }
            (CommandLocation::OtherMachine, _) => None,
        });

        let public_urls = self.urls(Role::Registry, "GATEWAY_URL").into_iter();
        sources.extend(public_urls.map(|url| gateway(url, token_file.clone(), false)));
        sources
    }
}
