use super::*;

fn first_command(code: &str, has_disks: bool) -> Option<String> {
    let steps = repairs(&[Notice::new(code, "a cause")], has_disks, " --docker");
    steps.into_iter().flat_map(|step| step.commands).next()
}

#[test]
fn each_loss_that_no_restore_repairs_has_its_command() {
    for (code, command) in [
        ("quorum_lost", "recover --accept-data-loss --docker"),
        ("history_missing", "snapshot serve PATH --docker"),
        ("backup_lagging", "backup start-over --docker"),
        (
            STORE_UNAVAILABLE,
            "registry store recover --config registry.env",
        ),
    ] {
        assert_eq!(
            first_command(code, false),
            Some(format!("axolotl {command}"))
        );
    }
    assert_eq!(first_command("store_degraded", false), None);
}

#[test]
fn no_data_loss_is_advised_where_the_plan_may_lose_less() {
    assert_eq!(first_command("quorum_lost", true), None);
    assert!(first_command("history_missing", true).is_some());
}
