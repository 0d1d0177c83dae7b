use super::*;

fn read(line: &str) -> Result<RawCommandLine, clap::Error> {
    let command = Command::new("node").arg(Arg::new("port").long("port").env("PORT"));
    RawCommandLine::of_service(&command, line.split(' ').map(Into::into).collect())
}

#[test]
fn unknown_flags_are_all_reported() {
    let line = read("node --prot 1 --zzz=2 --port x stray").unwrap();
    let expected = [
        "--prot: there is no such flag; did you mean --port?",
        "--zzz: there is no such flag",
        "stray: there is no such flag",
    ];
    assert_eq!(line.unknown_flag_messages, expected);
    assert_eq!(line.setting_flags["PORT"], "x");
}

#[test]
fn missing_values_repeated_flags_and_help_requests_are_left_to_clap() {
    for line in ["node --port", "node --port 1 --port 2", "node --help"] {
        assert!(read(line).is_err(), "{line}");
    }
}
