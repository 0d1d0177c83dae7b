use axum::http::{HeaderName, HeaderValue};

use super::*;

const OWN: &str = "10.0.0.1";
const NEIGHBOUR: &str = "10.0.0.2";

fn connection_from(peer: &str) -> Extensions {
    let mut extensions = Extensions::new();
    if let Some(mark) = RemotePeer::of(peer.parse().unwrap(), OWN.parse().ok()) {
        extensions.insert(mark);
    }
    extensions
}

fn check(audience: &Audience, peer: &str) -> Result<(), Excluded> {
    audience.check(&connection_from(peer), &HeaderMap::new())
}

fn of_real_chain(is_declared_public: bool, is_in_private_network: bool) -> Audience {
    let audience = Audience::new(is_declared_public, is_in_private_network);
    audience.learn_chain(false);
    audience
}

#[test]
fn a_real_chain_answers_only_its_own_machine() {
    let audience = of_real_chain(false, false);

    for peer in ["127.0.0.1", "127.3.0.1", "::1", OWN, "::ffff:10.0.0.1"] {
        assert_eq!(check(&audience, peer), Ok(()), "{peer}");
    }
    for peer in [NEIGHBOUR, "::ffff:10.0.0.2", "2001:db8::1"] {
        let refused = Err(Excluded::OtherMachine);
        assert_eq!(check(&audience, peer), refused, "{peer}");
    }
    assert!(audience.may_exclude_callers_of([0, 0, 0, 0].into()));
    assert!(!audience.may_exclude_callers_of([127, 0, 0, 1].into()));
}

#[test]
fn other_machines_wait_until_the_chain_is_known() {
    let audience = Audience::new(false, false);
    assert_eq!(check(&audience, NEIGHBOUR), Err(Excluded::ChainUnknown));
    assert_eq!(check(&audience, OWN), Ok(()));

    audience.clone().learn_chain(true);
    assert_eq!(check(&audience, NEIGHBOUR), Ok(()));
}

#[test]
fn a_public_chain_and_a_private_network_exclude_nobody() {
    for audience in [of_real_chain(true, false), of_real_chain(false, true)] {
        assert_eq!(check(&audience, NEIGHBOUR), Ok(()));
        assert!(!audience.may_exclude_callers_of([0, 0, 0, 0].into()));
    }
}

#[test]
fn a_node_is_open_only_while_its_registry_is() {
    let audience = of_real_chain(false, false);

    audience.learn_from_registry(false);
    assert_eq!(check(&audience, NEIGHBOUR), Ok(()));

    audience.learn_from_registry(true);
    assert_eq!(check(&audience, NEIGHBOUR), Err(Excluded::OtherMachine));
}

#[test]
fn no_registry_opens_a_members_node() {
    let audience = of_real_chain(false, false);
    audience.learn_from_registry(false);
    audience.learn_owners(false);
    assert_eq!(check(&audience, NEIGHBOUR), Ok(()));

    audience.learn_owners(true);
    audience.learn_from_registry(false);
    assert_eq!(check(&audience, NEIGHBOUR), Err(Excluded::OtherMachine));
}

#[test]
fn a_local_proxy_does_not_publish_the_chain() {
    let local = connection_from("127.0.0.1");

    for (name, value, is_answered, is_answered_behind_gateway) in [
        ("x-forwarded-for", "127.0.0.1, ::1", true, true),
        ("x-forwarded-for", "127.0.0.1, 10.0.0.2", false, true),
        ("x-forwarded-for", "unknown", false, true),
        ("x-forwarded-proto", "https", false, false),
        ("x-real-ip", NEIGHBOUR, false, false),
        ("forwarded", "for=10.0.0.2", false, false),
    ] {
        let header = (
            HeaderName::from_static(name),
            HeaderValue::from_static(value),
        );
        let headers = HeaderMap::from_iter([header]);

        for audience in [of_real_chain(false, false), of_real_chain(false, true)] {
            let answered = (
                audience.check(&local, &headers).is_ok(),
                audience.check_behind_gateway(&local, &headers).is_ok(),
            );
            let expected = (is_answered, is_answered_behind_gateway);
            assert_eq!(answered, expected, "{name}: {value}");
        }
    }
}

#[test]
fn a_client_lacks_a_token_only_once_the_chain_is_known() {
    let audience = Audience::new(false, false);
    let reason = || check(&audience, NEIGHBOUR).unwrap_err().rpc_reason();
    assert_eq!(reason(), None);

    audience.learn_chain(false);
    assert_eq!(reason(), Some("token_missing"));
}
