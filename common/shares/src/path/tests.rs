use super::*;

const CONNECTION: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));

fn path_of(lines: &[&str]) -> ClientPath {
    ClientPath::of_request(Some(CONNECTION), lines)
}

#[test]
fn the_forwarding_header_keeps_the_nearest_valid_hops_and_appends_the_peer_address() {
    for (lines, passed_on) in [
        (&[][..], "10.0.0.1"),
        (&["10.0.0.2"], "10.0.0.2, 10.0.0.1"),
        (&["::3 ,10.0.0.2"], "::3, 10.0.0.2, 10.0.0.1"),
        (&["::3", "10.0.0.2"], "::3, 10.0.0.2, 10.0.0.1"),
        (&["::ffff:10.0.0.2"], "10.0.0.2, 10.0.0.1"),
        (&["[::3]:4711, 10.0.0.2:80"], "::3, 10.0.0.2, 10.0.0.1"),
        (&["unknown, 10.0.0.2"], "unknown, 10.0.0.2, 10.0.0.1"),
        (&["10.0.0.3, nonsense, 10.0.0.2"], "10.0.0.2, 10.0.0.1"),
        (&["10.0.0.2", ""], "10.0.0.1"),
    ] {
        assert_eq!(path_of(lines).to_header(), passed_on, "{lines:?}");
    }
}

#[test]
fn an_overlong_forwarding_header_loses_its_farthest_hops() {
    let entries: Vec<String> = (0..200).map(|last| format!("10.0.1.{last}")).collect();
    let path = path_of(&[&entries.join(",")]);

    assert_eq!(path.hops().len(), MAX_HOPS);
    assert!(path.to_header().ends_with("10.0.1.199, 10.0.0.1"));
    assert_eq!(path.unnamed_clients(), path);
}

#[test]
fn the_unknown_client_marker_survives_forwarding_and_does_not_parse_as_an_ip_address() {
    let mark = ClientPath::default().unnamed_clients().to_header();

    assert!(mark.parse::<IpAddr>().is_err());
    assert!(path_of(&[&path_of(&[&mark]).to_header()]).is_unnamed());
    assert!(!path_of(&[]).is_unnamed());
}

#[test]
fn debug_output_shows_the_peer_address_but_no_forwarded_addresses() {
    let logged = format!("{:?}", path_of(&["192.0.2.7"]));

    assert!(logged.contains("10.0.0.1") && !logged.contains("192.0.2.7"));
}
