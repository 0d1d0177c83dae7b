use super::*;

#[test]
fn a_service_is_open_if_it_listens_beyond_loopback_without_a_credential() {
    use ProcessRole::{Gateway, Registry};

    for (role, settings, is_open) in [
        (Registry, "", false),
        (Registry, "BIND_ADDR=::1", false),
        (Registry, "BIND_ADDR=0.0.0.0", true),
        (Registry, "TLS_PORT=9443", true),
        (Registry, "TLS_PORT=9443 TLS_BIND_ADDR=127.0.0.1", false),
        (Registry, "TLS_PORT=9443 READ_TOKEN_FILE=token", false),
        (Gateway, "", false),
        (Gateway, "BIND_ADDR=10.0.0.1 RPC_TOKEN_FILE=token", true),
        (Gateway, "BIND_ADDR=:: GATEWAY_TOKEN_FILE=token", false),
        (Gateway, "BIND_ADDR=:: GATEWAY_JWT_SECRET_FILE=key", false),
    ] {
        let setting = |name: &str| {
            let mut pairs = settings.split(' ').filter_map(|pair| pair.split_once('='));
            let (_, value) = pairs.find(|(key, _)| *key == name)?;
            Some(value.to_owned())
        };
        let found = open_service(role, setting);
        assert_eq!(found.is_some(), is_open, "{role} {settings}");
    }
}
