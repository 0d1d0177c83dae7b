"""The methods of the product's routing table, so that a new one is compared without a change here."""

import re
from functools import cache
from pathlib import Path

from content import content
from methods import calls

TABLE = (Path(__file__).parents[2] / "common/jsonrpc/src/methods.rs").read_text()
# The name of each method's `MethodRouting`.
ROUTINGS = {
    method: routing
    for names, routing in re.findall(r'((?:"\w+"[\s|]*)+)=>[\s{]*MethodRouting::(\w+)', TABLE)
    for method in re.findall(r'"(\w+)"', names)
}
assert ROUTINGS, "no method was found: the pattern no longer matches methods.rs"
# Their calls change something, or use an ID of one entry point. Each has a test of its own.
STATEFUL = {"Send", "SendAndWait", "Filter", "Subscribe", "Unsubscribe", "Signer"}
READS = [method for method, routing in ROUTINGS.items() if routing not in STATEFUL]


def methods_routed(*routings):
    return [method for method, routing in ROUTINGS.items() if routing in routings]


@cache
def _conformance_calls():
    return calls(content())


def valid_params(method):
    """Returns the parameters of the conformance tests, which cover each method of the manual."""
    return _conformance_calls().get(method, [[]])
