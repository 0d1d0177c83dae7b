use super::*;

fn parse(name: &str, text: &str) -> Result<SettingsFile, SettingsFileFault> {
    SettingsFile::parse(Path::new("/etc/chain").join(name), text.to_owned())
}

#[test]
fn toml_keys_and_values_are_converted_to_their_environment_variable_form() {
    let text = "port = 0x2382\nRPC-Methods = ['eth_', 'net_']\nrpc_token_file = 'token'\n[node]\naddress_index = true\nshare = 0.5\n";
    let file = parse("a.toml", text).unwrap();
    for (table, name, value) in [
        (None, "PORT", "9090"),
        (None, "RPC_METHODS", "eth_,net_"),
        (None, "RPC_TOKEN_FILE", "token"),
        (Some(Role::Node), "ADDRESS_INDEX", "true"),
        (Some(Role::Node), "SHARE", "0.5"),
    ] {
        assert_eq!(file.get(table, name), Some(value), "{name}");
    }
    assert_eq!(file.get(None, "ADDRESS_INDEX"), None);
}

#[test]
fn env_files_may_have_comments_quotes_and_export() {
    for line in [
        "A=b c",
        "export A=b c",
        " A = b c ",
        "A=\"b c\"",
        "A='b c' # why",
        "A=b c # why",
        "A=x\n# note\n\nA=b c",
    ] {
        assert_eq!(
            parse("a.env", line).unwrap().get(None, "A"),
            Some("b c"),
            "{line}"
        );
    }
    assert_eq!(parse(".env", "A=b#c").unwrap().get(None, "A"), Some("b#c"));
    assert_eq!(parse(".env", "A= # none").unwrap().get(None, "A"), None);
}

#[test]
fn faults_name_their_location_and_never_quote_a_value() {
    for (name, text, expected) in [
        ("a.toml", "a = 1\nurl = https://secret", "line 2: "),
        ("a.toml", "[nodes]\na = 1", "unknown table [nodes]"),
        (
            "a.toml",
            "[node]\n[node.a]\nb = 1",
            "line 2: expected a string",
        ),
        ("a.toml", "a_b = 1\nA-B = 2", "A_B is set twice"),
        ("a.conf", "A=1\nsecret", "line 2: expected KEY=VALUE"),
        ("a.conf", "[nodes]\na = 1", "unknown table [nodes]"),
        (
            "a.conf",
            "[node]\na = secret",
            "line 1: expected KEY=VALUE; or, if the file is TOML, line 2: ",
        ),
    ] {
        let fault = parse(name, text).unwrap_err().to_string();
        assert!(
            fault.starts_with(expected) && !fault.contains("secret"),
            "{fault}"
        );
    }
}

#[test]
fn toml_is_recognised_under_any_name() {
    for text in [
        "port = 1",
        "port=1",
        "PORT = 1\n[node]\n",
        "# note\nport = '1'\nrpc_methods = [\n'eth_',\n]",
    ] {
        assert_eq!(
            parse("staged", text).unwrap().get(None, "PORT"),
            Some("1"),
            "{text}"
        );
    }
}

#[test]
fn an_env_file_is_read_under_any_name() {
    let key = format!("0x{}", "ab".repeat(32));
    for (text, value) in [
        ("A=1", "1"),
        ("A=2h", "2h"),
        ("export A='b c'", "b c"),
        ("A=1\nA=2", "2"),
        (&format!("A={key}"), key.as_str()),
    ] {
        let file = parse("chain.conf", text).unwrap();
        assert_eq!(file.get(None, "A"), Some(value), "{text}");
    }

    let line_of_empty =
        |text| parse("chain.conf", text).unwrap().entries[0].empty_value_line_number;
    assert_eq!(line_of_empty("A=\"\""), None);
    assert_eq!(line_of_empty("a = \"\""), Some(1));
}

#[test]
fn a_toml_list_is_a_list_whatever_the_case_of_its_key() {
    let file = parse("chain.conf", "RPC_METHODS = ['eth_', 'net_']").unwrap();
    assert_eq!(file.get(None, "RPC_METHODS"), Some("eth_,net_"));
}
