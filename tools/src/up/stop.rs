//! Ends the processes of a chain, in order, and removes it.

use std::{
    fs,
    io::ErrorKind,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::ensure;
use axolotl_client::output;
use axolotl_settings::Sources;
use rustix::process::Signal;
use tokio::time::sleep;

use crate::local::{
    self,
    home::{Home, Lock},
    members::{self, Member, Role},
    site,
};

/// A node takes 8 s at most to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for asking a replica about the others.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of a process after SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which processes are looked at.
const POLL: Duration = Duration::from_millis(50);

/// Ends all processes of a home. Returns whether there were any.
///
/// # Errors
/// When something uses the home that cannot be stopped from here.
pub(crate) async fn stop(home: &Home, is_silent: bool) -> anyhow::Result<bool> {
    home.check_readable()?;
    end(home, &[Role::Supervisor]).await;
    let running = members::of(home);
    // A suspended process cannot shut down.
    running
        .iter()
        .for_each(|member| member.signal(Signal::CONT));
    if let Some(registry) = running.iter().find(|member| member.role == Role::Registry) {
        if !is_silent {
            output::note("Stopping the nodes …");
        }
        if runs_shared_registry(home).await {
            // It would pass the call on to the active replica, and end all healing.
        } else if local::command(registry, "/shutdown").await.is_err() {
            output::note("the registry did not shut its nodes down; they are stopped directly");
        } else if !gone(home, &[Role::Node], STOP_TIMEOUT).await {
            output::note("some nodes did not stop in time; they are stopped directly");
        }
        // The registry first: it would start again what is stopped behind its back.
        end(home, &[Role::Registry]).await;
    }
    if members::of(home)
        .iter()
        .any(|member| member.role == Role::Node)
    {
        end(home, &[Role::Node]).await;
        // A node that ends in order leaves a mark, and a registry would leave it alone for ever. Nobody has asked for that.
        for node in fs::read_dir(home.join("nodes"))
            .into_iter()
            .flatten()
            .flatten()
        {
            let _ = fs::remove_file(node.path().join("data/stopped"));
        }
    }
    end(home, &[Role::Gateway]).await;
    if !running.is_empty() {
        // `/proc` stops describing an exiting process before its locks are released.
        within(KILL_TIMEOUT, || members::strangers(home).is_empty()).await;
    }
    let mut left: Vec<String> = members::of(home).iter().map(Member::to_string).collect();
    left.extend(members::strangers(home));
    ensure!(
        left.is_empty(),
        "{} is still in use; nothing was removed:\n{}\nStop that where it was started, or as its user, then run this again",
        home.path().display(),
        left.join("\n")
    );
    Ok(!running.is_empty())
}

async fn gone(home: &Home, roles: &[Role], limit: Duration) -> bool {
    let has_role = |member: &Member| roles.contains(&member.role);
    within(limit, || !members::of(home).iter().any(has_role)).await
}

/// Waits for a condition. Returns whether it held in time.
async fn within(limit: Duration, holds: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + limit;
    while !holds() {
        if Instant::now() >= deadline {
            return false;
        }
        sleep(POLL).await;
    }
    true
}

/// Ends processes: in order, or else with SIGKILL.
pub(super) async fn end(home: &Home, roles: &[Role]) {
    for (signal, limit) in [(Signal::TERM, STOP_TIMEOUT), (Signal::KILL, KILL_TIMEOUT)] {
        for member in members::of(home) {
            if roles.contains(&member.role) {
                member.signal(signal);
                member.signal(Signal::CONT);
            }
        }
        if gone(home, roles, limit).await {
            return;
        }
    }
}

/// Whether the home's registry is a replica whose chain is not this home's to stop: it has no nodes here, or other replicas may
/// be managing them.
async fn runs_shared_registry(home: &Home) -> bool {
    let Some(replica) = members::find(home, Role::Registry).filter(is_replica) else {
        return false;
    };
    if members::find(home, Role::Node).is_none() {
        return true;
    }
    let status = async {
        local::client(&replica)?
            .with_timeout(STATUS_TIMEOUT)
            .status()
            .await
    }
    .await;
    !status.is_ok_and(|status| status.registry_replicas.len() == 1)
}

/// Whether a registry's store is in etcd. A single registry refuses to start beside this file.
fn is_replica(registry: &Member) -> bool {
    registry.directory.join("store_witness.json").exists()
}

/// Stops a chain, removes it if `wipe`, and says what was done.
///
/// # Errors
/// As [`stop`], and when the home was not made by `axolotl up`.
pub(super) async fn down(home: &Home, wipe: bool) -> anyhow::Result<()> {
    let lock = home.lock("stop")?;
    let path = home.path().display();
    if runs_shared_registry(home).await {
        end(home, &[Role::Supervisor]).await;
        end(home, &[Role::Registry, Role::Gateway]).await;
        output::print(
            "Stopped this registry replica. The chain keeps running; `axolotl registry shutdown` on another replica stops its nodes.\n",
        )?;
        if !wipe {
            return Ok(());
        }
        ensure!(
            members::of(home).is_empty(),
            "{path} holds running nodes, which other replicas may manage; nothing was removed"
        );
    }
    let stopped = stop(home, false).await;
    if stopped.inspect_err(|_| lock.iter().for_each(Lock::withdraw))? {
        output::print("Stopped; no process is left.\n")?;
    } else {
        output::print(&format!("Nothing was running: no process of {path}.\n"))?;
        let others = members::all().into_iter();
        let others = others.filter(|other| other.role == Role::Registry);
        let others: Vec<String> = others.map(|other| other.to_string()).collect();
        if !others.is_empty() {
            output::note(&format!(
                "Other chains run and were left alone:\n{}",
                others.join("\n")
            ));
        }
    }
    let is_ours = home.is_marked();
    if !wipe {
        if is_ours {
            output::print(&format!(
                "The chain is kept in {path}; restart it, or remove it with --wipe.\n"
            ))?;
        }
        return Ok(());
    }
    let has_only = |directory: &Path, names: &[&str]| match fs::read_dir(directory) {
        Ok(entries) => entries
            .flatten()
            .all(|entry| names.iter().any(|name| entry.file_name() == *name)),
        Err(error) => error.kind() == ErrorKind::NotFound,
    };
    // A registry whose home was moved away still renews its lease at the old path.
    let is_empty = || {
        has_only(home.path(), &["home.lock", "nodes"])
            && has_only(&home.join("nodes"), &[".runtime"])
    };
    ensure!(
        is_ours || is_empty(),
        "{path} was not created by `axolotl up`; it is left alone"
    );
    if home.path().exists() {
        let left = home.wipe()?;
        output::print(&match left.is_empty() {
            true => format!("Removed {path}.\n"),
            false => format!(
                "Removed the chain in {path}. Other files are left alone there: {}.\n",
                left.join(", ")
            ),
        })?;
    }
    Ok(())
}

/// Refuses to stop the default home in place of the chain that a settings file belongs to.
pub(super) fn check_meant(home: &Home, sources: &Sources, wipe: bool) -> anyhow::Result<()> {
    let Some(file) = sources
        .config
        .as_ref()
        .filter(|file| !site::remembers(home, &file.path))
    else {
        return Ok(());
    };
    let path = file.path.display();
    if let Some(chain) = local::LocalChain::processes()
        .iter()
        .find(|chain| chain.remembers(&file.path))
    {
        anyhow::bail!(output::Usage(format!(
            "{path} started a chain in another home; to stop that, add {chain}"
        )));
    }
    let differs = |name, port: u16| {
        file.entries
            .iter()
            .any(|entry| entry.name == name && entry.value != port.to_string())
    };
    let has_other_ports = home.description().is_some_and(|saved| {
        differs("GATEWAY_PORT", saved.port) || differs("REGISTRY_PORT", saved.registry_port)
    });
    ensure!(
        !(wipe && has_other_ports),
        output::Usage(format!(
            "{path} has other ports than the chain in {}; name the chain to delete with --home",
            home.quoted()
        ))
    );
    Ok(())
}
