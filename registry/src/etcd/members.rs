//! The health of each member of etcd. A cluster serves calls until it loses its quorum, so only a probe shows a missing member.

use std::collections::{BTreeMap, BTreeSet};

use axolotl_registry_core::types::replicas::{EtcdMember, EtcdMemberHealth};
use futures::future::join_all;
use serde_json::json;

use super::{CALL_TIMEOUT, EndpointError, Etcd, EtcdError, wire};

/// The response at each URL.
type Probes<'a> = BTreeMap<&'a String, Result<wire::MemberStatus, EndpointError>>;

/// Lists the members, and probes them at the endpoints of `STORE_URL` and at the URLs that they advertise.
///
/// # Errors
/// When no endpoint lists the members.
pub async fn probe(etcd: &Etcd) -> Result<Vec<EtcdMember>, EtcdError> {
    let empty = json!({});
    let wire::MemberList { members } = etcd
        .call("cluster/member/list", &empty, CALL_TIMEOUT)
        .await?;
    let named: Vec<String> = etcd
        .address
        .endpoints()
        .iter()
        .map(|endpoint| etcd.url_of(endpoint))
        .collect();
    let advertised: BTreeSet<&String> = members
        .iter()
        .flat_map(|member| &member.client_urls)
        .collect();
    let urls: BTreeSet<&String> = named.iter().chain(advertised.iter().copied()).collect();
    let mut calls = Vec::new();
    for url in &urls {
        calls.push(etcd.call_at(url, "maintenance/status", &empty, CALL_TIMEOUT));
    }
    let probes: Probes<'_> = urls.into_iter().zip(join_all(calls).await).collect();
    Ok(judge(&members, &named, &probes))
}

fn judge(members: &[wire::Member], named: &[String], probes: &Probes<'_>) -> Vec<EtcdMember> {
    let advertised = || members.iter().flat_map(|member| &member.client_urls);
    // Behind a proxy, silence at a member's own address says nothing.
    let sees_all = named.len() >= members.len() || advertised().any(|url| probes[url].is_ok());
    let judged = members.iter().map(|member| {
        let url = member.peer_urls.first().cloned().unwrap_or_default();
        EtcdMember {
            name: if member.name.is_empty() {
                url.clone()
            } else {
                member.name.clone()
            },
            peer_url: url,
            is_voter: !member.is_learner,
            health: health(member, probes, sees_all),
        }
    });
    // After `etcdctl member remove`, only STORE_URL shows that the cluster is smaller than intended.
    let removed = named
        .iter()
        .filter(|url| probes[url].is_err() && advertised().all(|own| own != *url));
    let removed = removed
        .take(named.len().saturating_sub(members.len()))
        .map(|url| EtcdMember {
            name: url.clone(),
            peer_url: url.clone(),
            is_voter: false,
            health: down("STORE_URL names it, but it is not in the cluster"),
        });
    judged.chain(removed).collect()
}

fn health(member: &wire::Member, probes: &Probes<'_>, sees_all: bool) -> EtcdMemberHealth {
    let status = probes
        .values()
        .flatten()
        .find(|status| status.header.member_id == member.id);
    match (status, member.client_urls.first().map(|url| &probes[url])) {
        (Some(status), _) if status.leader == 0 => down("it has no leader"),
        (Some(_), _) if member.is_learner => down("it is a learner, and does not vote yet"),
        (Some(_), _) => EtcdMemberHealth::Up,
        (None, None) => down("it was added, but has not started"),
        (None, Some(_)) if !sees_all => EtcdMemberHealth::Unknown,
        (None, Some(Err(error))) => down(error),
        (None, Some(Ok(_))) => down("another member responds at its address"),
    }
}

fn down(cause: impl ToString) -> EtcdMemberHealth {
    EtcdMemberHealth::Down {
        cause: cause.to_string(),
    }
}
