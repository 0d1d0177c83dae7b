"""Stops validators of a development chain that has spares, and prints the seconds that each event takes, one a line.

    spares.py EVENT ROUNDS REGISTRY_URL GATEWAY_URL ADMIN_TOKEN_FILE

Both events count from the SIGTERM, and wait for a load that another process sends:

    replacement  the leader is stopped, until four others vote
    recovery     the leader and a follower are stopped, until a transfer that is sent after their exit has its receipt
"""

import contextlib
import json
import os
import select
import signal
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")

TIMEOUT_S = 600
POLL_S = 0.02
SLOW_POLL_S = 0.25
# The registry replaces nobody for 5 s after an operator has started a node.
AFTER_START_S = 5
# A recovery counts only validators that have been connected for 10 s.
HOLD_DOWN_S = 10
# The last development account.
SENDER = "0xa0ee7a142d267c1f36714e4a8f75612f20a79720"
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class RpcError(Exception):
    """The gateway answered with an error."""


def request(url: str, body: object = None, token: str | None = None) -> Any:
    headers = {"content-type": "application/json"} | ({"authorization": f"Bearer {token}"} if token else {})
    data = None if body is None else json.dumps(body).encode()
    with DIRECT.open(urllib.request.Request(url, data, headers), timeout=30) as answer:
        return json.load(answer)


def until(what: str, condition: Callable[[], T | None], poll_s: float = POLL_S) -> T:
    """Returns the first result that is true. A request that fails is repeated."""
    deadline, failure = time.monotonic() + TIMEOUT_S, ""
    while time.monotonic() < deadline:
        try:
            if result := condition():
                return result
        except (OSError, RpcError) as error:
            failure = f"; last error: {error}"
        time.sleep(poll_s)
    sys.exit(f"waited {TIMEOUT_S} s for {what}{failure}")


def stop(nodes: list[Any]) -> float:
    """Sends SIGTERM, and waits until the processes have exited. Returns the time of the signal."""
    handles = [os.pidfd_open(node["runtime"]["pid"]) for node in nodes]
    began = time.monotonic()
    for handle in handles:
        signal.pidfd_send_signal(handle, signal.SIGTERM)
    for handle in handles:
        if not select.select([handle], [], [], TIMEOUT_S)[0]:
            sys.exit("a validator did not exit")
        os.close(handle)
    print(f"  {' and '.join(node['id'] for node in nodes)} exited after {time.monotonic() - began:.2f} s", file=sys.stderr)
    return began


@dataclass
class Chain:
    registry: str
    gateway: str
    token: str

    def rpc(self, method: str, *params: object) -> Any:
        answer = request(self.gateway, {"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
        if "error" in answer:
            raise RpcError(answer["error"])
        return answer["result"]

    def voters(self) -> list[str]:
        return [node["id"] for node in request(f"{self.registry}/status")["nodes"].values() if node["voting"]]

    def is_loaded(self) -> bool:
        before = self.rpc("eth_blockNumber")
        time.sleep(SLOW_POLL_S)
        block = self.rpc("eth_getBlockByNumber", "latest", False)
        return bool(block["number"] != before and block["transactions"])

    def at_rest(self) -> list[Any] | None:
        """Returns the validators, the leader first, if four vote and all spares are ready."""
        status = request(f"{self.registry}/status")
        voting = [node for node in status["nodes"].values() if node["voting"]]
        is_busy = status["plan"] or any(node.get("catching_up") for node in status["nodes"].values())
        if is_busy or len(voting) != 4 or status["spares"]["ready"] < status["spares"]["target"]:
            return None
        return sorted(voting, key=lambda node: not node["is_leader"])

    def prepare(self, pause_s: float) -> list[Any]:
        """Returns the validators once the chain is under load, and has been at rest since before a pause."""
        until("the spares", self.at_rest, SLOW_POLL_S)
        time.sleep(pause_s)
        return until("the load", lambda: self.at_rest() if self.is_loaded() else None)

    def replacement(self) -> float:
        leader = self.prepare(AFTER_START_S)[0]
        began = stop([leader])
        until("the replacement", lambda: len(now := self.voters()) == 4 and leader["id"] not in now)
        took = time.monotonic() - began
        # It becomes the next spare, which saves a state sync. If it was removed already, the registry adds another one.
        with contextlib.suppress(urllib.error.HTTPError):
            request(f"{self.registry}/nodes/{leader['id']}/start", {}, self.token)
        return took

    def recovery(self) -> float:
        began = stop(self.prepare(HOLD_DOWN_S)[:2])
        sent = until("the gateway", lambda: self.rpc("eth_sendTransaction", {"from": SENDER, "to": SENDER}))
        until("the receipt", lambda: self.rpc("eth_getTransactionReceipt", sent))
        return time.monotonic() - began


def main() -> None:
    match sys.argv[1:]:
        case ["replacement" | "recovery" as event, rounds, registry, gateway, token_file]:
            chain = Chain(registry, gateway, Path(token_file).read_text(encoding="utf-8").strip())
        case _:
            sys.exit(__doc__)
    for _ in range(int(rounds)):
        took = chain.replacement() if event == "replacement" else chain.recovery()
        print(f"{took:.2f}")


if __name__ == "__main__":
    main()
