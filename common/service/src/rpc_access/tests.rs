use std::time::Duration;

use axum::http::{HeaderValue, header};

use super::*;

const SECRET: &str = "0x7365637265747365637265747365637265747365637265747365637265747365\n";
const NOW: u64 = 1_800_000_000;

fn now() -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(NOW)
}

fn with(value: &str) -> HeaderMap {
    let value = HeaderValue::from_str(value).unwrap();
    HeaderMap::from_iter([(header::AUTHORIZATION, value)])
}

/// Signs a token as clients do.
fn jwt(secret: &str, header: &str, claims: &str) -> String {
    let (header, claims) = (
        URL_SAFE_NO_PAD.encode(header),
        URL_SAFE_NO_PAD.encode(claims),
    );
    let signed = format!("{header}.{claims}");
    let secret: JwtSecret = secret.parse().unwrap();
    let mut mac = Hmac::<Sha256>::new_from_slice(&secret.0[..]).unwrap();
    mac.update(signed.as_bytes());
    let signature = URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes());
    format!("{signed}.{signature}")
}

#[test]
fn without_settings_everybody_may_call_everything() {
    let open = RpcAccess::default();
    assert_eq!(open.admit(&HeaderMap::new(), now()).map(drop), Ok(()));
    assert!(open.methods.allow("debug_traceCall") && open.methods.is_all());
}

#[test]
fn a_token_or_a_new_jwt_opens() {
    let access = RpcAccess {
        token: Some("a-token-of-clients".parse().unwrap()),
        jwt: Some(SECRET.parse().unwrap()),
        ..RpcAccess::default()
    };
    let admit = |token: &str| {
        access
            .admit(&with(&format!("Bearer {token}")), now())
            .map(drop)
    };
    assert_eq!(
        access.admit(&HeaderMap::new(), now()).map(drop),
        Err(Unauthorized::Missing)
    );
    assert_eq!(admit("a-token-of-clients"), Ok(()));
    assert_eq!(admit("a-token-of-another"), Err(Unauthorized::Wrong));

    let hs256 = r#"{"typ":"JWT","alg":"HS256"}"#;
    let made = |at: u64| format!(r#"{{"iat":{at}}}"#);
    let other = "11".repeat(32);
    for (token, expected) in [
        (jwt(SECRET, hs256, &made(NOW)), Ok(())),
        (jwt(SECRET, hs256, &made(NOW - 60)), Ok(())),
        (
            jwt(SECRET, hs256, &made(NOW - 61)),
            Err(Unauthorized::Stale),
        ),
        (
            jwt(SECRET, hs256, &made(NOW + 61)),
            Err(Unauthorized::Stale),
        ),
        (
            jwt(SECRET, hs256, &format!(r#"{{"iat":{NOW},"exp":{NOW}}}"#)),
            Err(Unauthorized::Stale),
        ),
        (jwt(SECRET, hs256, "{}"), Err(Unauthorized::NoTime)),
        (jwt(&other, hs256, &made(NOW)), Err(Unauthorized::Wrong)),
        (
            jwt(SECRET, r#"{"alg":"none"}"#, &made(NOW)),
            Err(Unauthorized::Wrong),
        ),
        ("a.b".to_owned(), Err(Unauthorized::Wrong)),
    ] {
        assert_eq!(admit(&token), expected, "{token}");
    }
}

#[test]
fn a_call_needs_the_servers_list_and_its_tokens() {
    let access = RpcAccess {
        token: Some("shop secret-of-the-shop eth_,debug_".parse().unwrap()),
        methods: "eth_,net_".parse().unwrap(),
        ..RpcAccess::default()
    };
    let grant = access
        .admit(&with("Bearer secret-of-the-shop"), now())
        .unwrap();
    let methods = ["eth_call", "debug_traceCall", "net_version"];
    assert_eq!(
        methods.map(|method| access.allows(&grant, method)),
        [true, false, false]
    );
}

#[test]
fn secrets_are_never_printed() {
    let secret: JwtSecret = SECRET.parse().unwrap();
    assert_eq!(format!("{secret:?}"), "JwtSecret(…)");
    for text in ["", "0x12", &"zz".repeat(32), &"11".repeat(33)] {
        assert!(text.parse::<JwtSecret>().is_err(), "{text:?}");
    }
}

#[test]
fn methods_are_named_or_have_a_prefix() {
    let some: AllowedMethods = "eth_, net_version".parse().unwrap();
    for (method, allowed) in [
        ("eth_call", true),
        ("net_version", true),
        ("net_versions", false),
        ("net_listening", false),
        ("debug_traceCall", false),
        ("eth", false),
        ("", false),
    ] {
        assert_eq!(some.allow(method), allowed, "{method}");
    }
    assert!("*".parse::<AllowedMethods>().unwrap().is_all());
    for wrong in ["", "eth", "eth_*", "eth_,", "_", "eth_ call"] {
        assert!(wrong.parse::<AllowedMethods>().is_err(), "{wrong:?}");
    }
}
