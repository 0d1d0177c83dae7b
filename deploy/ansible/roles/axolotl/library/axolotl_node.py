#!/usr/bin/python
"""Waits until this machine's node is `ready` or `drained`, and returns its `status`. The control socket needs no token."""

import http.client
import json
import socket
import subprocess
import time
from collections.abc import Mapping
from typing import Any

from ansible.module_utils.basic import AnsibleModule  # type: ignore[import-not-found]

Json = Mapping[str, Any]

UNIT = "axolotl-node@1"
SOCKET = "/var/lib/axolotl/node-1/control.sock"
POLL_SECONDS, CALL_SECONDS = 0.5, 15
# By then the registry has noticed the node's silence, and gives it no seat.
UNHEARD_SECONDS = 20
FIELDS = ("node_id", "genesis_hash", "chain_id", "height", "is_validator", "voting")
ARGUMENTS = {"goal": {"required": True, "choices": ["ready", "drained"]}, "seconds": {"type": "int", "required": True}}


def call(method: str, path: str) -> tuple[bool, Json]:
    """Returns whether the call succeeded, and its document. That of a failure has a `detail`."""
    connection = http.client.HTTPConnection("localhost")
    try:
        with socket.socket(socket.AF_UNIX) as connection.sock:
            connection.sock.settimeout(CALL_SECONDS)
            connection.sock.connect(SOCKET)
            connection.request(method, path)
            response = connection.getresponse()
            text = response.read().decode()
        return response.status < 300, json.loads(text) if text.startswith("{") else {"detail": text.strip()}
    except (OSError, http.client.HTTPException) as error:
        return False, {"detail": f"it does not answer: {error}"}


def is_running() -> bool:
    state = subprocess.run(["systemctl", "is-active", UNIT], capture_output=True, text=True, check=False).stdout
    return state.strip() in ("active", "deactivating")


def failure(what: str, answer: Json) -> Json:
    return {"failed": True, "msg": f"{what}: {answer.get('detail')}. See `journalctl -u {UNIT}`."}


def ready(seconds: int) -> Json:
    deadline = time.monotonic() + seconds
    while True:
        is_ready, answer = call("GET", "/readyz")
        if is_ready:
            is_ready, answer = call("GET", "/status")
        if is_ready:
            return {"status": {field: answer.get(field) for field in FIELDS}}
        if time.monotonic() > deadline or not is_running():
            return failure("The node is not ready", answer)
        time.sleep(POLL_SECONDS)


def drained(seconds: int) -> Json:
    """The registry stops a node once a spare has its seat. A spare asks too, or it could be given a seat as it goes."""
    start, is_accepted = time.monotonic(), False
    answer: Json = {}
    while is_running():
        if not is_accepted:
            is_accepted, answer = call("POST", "/drain")
        waited = time.monotonic() - start
        if not is_accepted and waited > UNHEARD_SECONDS:
            has_answered, status = call("GET", "/status")
            # A node that is still starting says why. One that says nothing may be voting.
            if not status["is_validator"] if has_answered else "code" in status:
                break
        if waited > seconds:
            waiting = {"detail": "no spare has taken its seat. The request stands, so run this playbook again once a spare is ready"}
            return failure("The node was left running", waiting if is_accepted else answer)
        time.sleep(POLL_SECONDS if is_accepted else 4 * POLL_SECONDS)
    return {"changed": is_accepted}


if __name__ == "__main__":
    module = AnsibleModule(argument_spec=ARGUMENTS)
    module.exit_json(**{"ready": ready, "drained": drained}[module.params["goal"]](module.params["seconds"]))
