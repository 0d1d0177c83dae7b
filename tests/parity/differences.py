"""Every difference between the entry points that is meant to stay. docs/followers.md has a row for each."""

from typing import NamedTuple

GATEWAY = "gateway"
FOLLOWERS = {"follower", "second-tier follower"}
NAMES = [GATEWAY, "follower", "second-tier follower", "gateway over followers"]
ALL_BUT_THE_GATEWAY = set(NAMES) - {GATEWAY}


class Difference(NamedTuple):
    # The first cell of its row in the manual.
    subject: str
    # The entry points that answer otherwise than the gateway, by the name of a comparison.
    cases: dict[str, set[str]]


DIFFERENCES = [
    Difference(
        "`axolotl_status`, `eth_coinbase`, `net_peerCount`",
        dict.fromkeys(["axolotl_status", "eth_coinbase", "net_peerCount"], ALL_BUT_THE_GATEWAY),
    ),
    # It shows only while a pool is full, and the comparisons need a chain at rest.
    Difference("Fee suggestions", {}),
    Difference(
        "Forwarded calls",
        dict.fromkeys(
            ["a long refusal", "axolotl_poolTransactions behind a token", "axolotl_approveChange behind a token"],
            ALL_BUT_THE_GATEWAY,
        ),
    ),
    # The suite for a moved chain checks that each entry point answers with an error.
    Difference("Old history that is out of reach", {}),
    Difference("The development signer and `/faucet`", dict.fromkeys(["the signer", "/faucet"], FOLLOWERS)),
    Difference("The head in a cookie", {"set-cookie": FOLLOWERS}),
    Difference(
        "Probes, `/status` and `/metrics`",
        dict.fromkeys(["/livez", "/readyz", "/currentz"], FOLLOWERS)
        | dict.fromkeys(["/status", "/metrics"], ALL_BUT_THE_GATEWAY),
    ),
]


def entry_points_that_differ(case):
    return {name for difference in DIFFERENCES for name in difference.cases.get(case, ())}
