//! The health of each etcd member. A cluster serves calls until it loses its quorum, so only a
//! probe reveals a missing member.

use std::collections::{BTreeMap, BTreeSet};

use axolotl_registry_core::types::replicas::{EtcdMember, EtcdMemberHealth};
use futures::future::join_all;
use serde_json::json;

use super::{CALL_TIMEOUT, EndpointError, Etcd, EtcdError, wire};

/// The response at each URL.
type Probes<'a> = BTreeMap<&'a String, Result<wire::MemberStatus, EndpointError>>;

/// Lists the members, and probes them at the endpoints of `STORE_URL` and at the URLs that they
/// advertise.
///
/// # Errors
/// When no endpoint lists the members.
pub async fn probe(etcd: &Etcd) -> Result<Vec<EtcdMember>, EtcdError> {
    let empty = json!({});
    let wire::MemberList { members } = etcd
        .call("cluster/member/list", &empty, CALL_TIMEOUT)
        .await?;

    let configured_urls: Vec<String> = etcd
        .address
        .endpoints()
        .iter()
        .map(|endpoint| etcd.url_of(endpoint))
        .collect();
    let advertised: BTreeSet<&String> = members
        .iter()
        .flat_map(|member| &member.client_urls)
        .collect();
    let urls: BTreeSet<&String> = configured_urls
        .iter()
        .chain(advertised.iter().copied())
        .collect();

    let mut calls = Vec::new();
    for url in &urls {
        calls.push(etcd.call_at(url, "maintenance/status", &empty, CALL_TIMEOUT));
    }
    let probes: Probes<'_> = urls.into_iter().zip(join_all(calls).await).collect();

    Ok(assess_members(&members, &configured_urls, &probes))
}

/// Returns the health of each member, followed by the endpoints of removed members.
fn assess_members(
    members: &[wire::Member],
    configured_urls: &[String],
    probes: &Probes<'_>,
) -> Vec<EtcdMember> {
    let advertised = || members.iter().flat_map(|member| &member.client_urls);
    // If etcd is behind a proxy, the members' own addresses may be unreachable from here, so a
    // failed probe does not show that a member is down.
    let can_reach_members =
        configured_urls.len() >= members.len() || advertised().any(|url| probes[url].is_ok());

    let assessed = members.iter().map(|member| {
        let url = member.peer_urls.first().cloned().unwrap_or_default();
        EtcdMember {
            name: if member.name.is_empty() {
                url.clone()
            } else {
                member.name.clone()
            },
            peer_url: url,
            is_voter: !member.is_learner,
            health: health(member, probes, can_reach_members),
        }
    });

    // After `etcdctl member remove`, only `STORE_URL` shows that the cluster is smaller than
    // intended.
    let removed = configured_urls
        .iter()
        .filter(|url| probes[url].is_err() && advertised().all(|member_url| member_url != *url))
        .take(configured_urls.len().saturating_sub(members.len()))
        .map(|url| EtcdMember {
            name: url.clone(),
            peer_url: url.clone(),
            is_voter: false,
            health: down("STORE_URL names it, but it is not in the cluster"),
        });

    assessed.chain(removed).collect()
}

fn health(member: &wire::Member, probes: &Probes<'_>, can_reach_members: bool) -> EtcdMemberHealth {
    let status = probes
        .values()
        .flatten()
        .find(|status| status.header.member_id == member.id);
    let probe_at_own_url = member.client_urls.first().map(|url| &probes[url]);

    match (status, probe_at_own_url) {
        (Some(status), _) if status.leader == 0 => down("it has no leader"),
        (Some(_), _) if member.is_learner => down("it is a learner, and does not vote yet"),
        (Some(_), _) => EtcdMemberHealth::Up,
        (None, None) => down("it was added, but has not started"),
        (None, Some(_)) if !can_reach_members => EtcdMemberHealth::Unknown,
        (None, Some(Err(error))) => down(error),
        (None, Some(Ok(_))) => down("another member responds at its address"),
    }
}

fn down(cause: impl ToString) -> EtcdMemberHealth {
    EtcdMemberHealth::Down {
        cause: cause.to_string(),
    }
}
