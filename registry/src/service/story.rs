//! Events in the log: one line for each step of a healing. Lines that repeat another one are marked `minor`, which the text
//! format leaves out at the default level.

use axolotl_common::registry_api::{Event, EventKind};
use axolotl_registry_core::types::admin_call::AdminCall;

/// Returns whether another line says the same. `previous` is the event before it in the same turn.
fn is_minor(event: &Event, previous: Option<&Event>) -> bool {
    let why = event
        .data
        .as_ref()
        .and_then(|data| data["why"]["code"].as_str());
    match event.code.as_str() {
        // These follow `exited`, `healthy`, `epoch_signed`, `removal_decided` and the failure itself.
        "back_off" | "caught_up" | "record" | "removed" | "incident_detected" => true,
        // `log_answered_call` follows, with the outcome.
        "admin_call" => true,
        // Each node repeats its report every few seconds; the recovery logs what follows from them.
        "no_blocks" | "recovery" => true,
        "replacement" => matches!(why, Some("stopped" | "unheard")),
        "candidate" => matches!(
            why,
            Some("starting" | "no_heartbeat_yet" | "just_caught_up" | "behind")
        ),
        "failed" => {
            previous.is_some_and(|exit| exit.kind == EventKind::Exited && exit.node == event.node)
        }
        _ => false,
    }
}

pub(super) fn log(event: &Event, previous: Option<&Event>) {
    let (kind, code, message) = (event.kind.as_str(), &event.code, &event.message);
    // Under this number GET /events and the dashboard have it.
    let number = event.id;
    let actor = event.actor.as_deref();
    let is_warning = matches!(
        event.kind,
        EventKind::Unhealthy | EventKind::Failure | EventKind::Recovery | EventKind::Warning
    );
    match (is_warning, is_minor(event, previous)) {
        (true, false) => tracing::warn!(event = kind, number, code, "{message}"),
        (true, minor) => tracing::warn!(event = kind, number, code, minor, "{message}"),
        (false, false) => tracing::info!(event = kind, number, code, "{message}"),
        (false, minor) => tracing::info!(event = kind, number, code, actor, minor, "{message}"),
    }
}

/// Logs a whole entry of the audit trail, so that a collector of logs keeps what the trail drops.
pub(super) fn log_answered_call(event: &Event, call: &AdminCall) {
    tracing::info!(
        event = event.kind.as_str(),
        number = event.id,
        code = event.code,
        actor = call.actor,
        body = call.body,
        "{}",
        event.message
    );
}
