"""Envelopes, limits and routes are the same at every entry point."""

import json
import re
from functools import partial
from pathlib import Path

import pytest
from content import STRANGER
from entry_points import OPEN, EntryPoint, compare, exchange, posting, request
from websockets.exceptions import ConnectionClosed

ROOT = Path(__file__).parents[2]
ROUTERS = (ROOT / "gateway/src/http.rs").read_text() + (ROOT / "node/rpc/src/http.rs").read_text()
ROUTES = sorted(set(re.findall(r'\.route\(\s*"([^"]+)"', ROUTERS)))

MAX_BATCH = 1_000
MAX_BODY_BYTES = 5 << 20
MAX_SUBSCRIPTIONS = 256

CALL = request("eth_chainId")
NOTIFICATION = {"jsonrpc": "2.0", "method": "eth_chainId"}
# An entry point may answer each of these in another place.
MIXED = [
    request("eth_getTransactionCount", [STRANGER, "pending"], "a"),
    request("eth_sendRawTransaction", ["0x02c0"], "b"),
    request("eth_getFilterChanges", ["0x1"], "c"),
    request("txpool_contentFrom", [STRANGER], "d"),
    request("eth_none", [], "e"),
    CALL,
]


def padded(size):
    return json.dumps(CALL).encode().ljust(size)


def returning(size):
    """Returns a call whose result has this many bytes: PUSH4 size PUSH0 RETURN."""
    return request("eth_call", [{"to": STRANGER}, "latest", {STRANGER: {"code": f"0x63{size:08x}5ff3"}}])


BODIES = {
    "ids": [CALL | {"id": id} for id in (None, "", "é", -1, 1.5, 2**70, True, [], {})],
    "envelopes": [
        {},
        {"id": 1},
        {"id": 1, "method": "eth_chainId"},
        CALL | {"jsonrpc": "1.0"},
        CALL | {"method": 7},
        CALL | {"method": ""},
        CALL | {"method": "eth_none"},
        CALL | {"params": "x"},
        CALL | {"extra": 1},
    ],
    "malformed bodies": [b"", b" ", b"{", b"[", b"7", b"null", b'"x"', b"\xff", b"[" * 1_000, padded(0) + b"x"],
    "notifications": [NOTIFICATION, [NOTIFICATION], [NOTIFICATION, CALL], NOTIFICATION | {"method": "eth_none"}],
    "batches": [[], [7], [[]], [CALL], [CALL, CALL], [CALL, 7, {}], MIXED, [*MIXED, NOTIFICATION, 7]],
    "the size of a batch": [[CALL] * MAX_BATCH, [CALL] * (MAX_BATCH + 1)],
    "the size of a request": [padded(MAX_BODY_BYTES), padded(MAX_BODY_BYTES + 1)],
    "the size of parameters": [request("eth_getLogs", [{"topics": [[]] * 30_000}])],
    "the size of a result": [returning(2 << 20), returning((2 << 20) + 1)],
}


@pytest.mark.parametrize("case", BODIES)
def test_a_body_gets_the_same_response(case):
    compare(case, posting(BODIES[case]))


@pytest.mark.parametrize("case", [case for case in BODIES if case != "notifications"])
def test_a_websocket_message_gets_the_same_answer(case):
    def send(entry_point, body):
        with entry_point.socket() as socket:
            try:
                return exchange(socket, body)
            except ConnectionClosed as closed:
                return closed.rcvd and closed.rcvd.code

    compare(f"{case} over WebSocket", {str(body): partial(send, body=body) for body in BODIES[case]})


def test_a_connection_holds_as_many_subscriptions():
    def subscribe_too_often(entry_point):
        with entry_point.socket("/ws") as socket:
            answers = exchange(socket, [request("eth_subscribe", ["newHeads"])] * (MAX_SUBSCRIPTIONS + 1))
        return [answer.get("error") for answer in answers]

    compare("the number of subscriptions", {"one too many": subscribe_too_often})


def test_the_routes_are_read():
    assert {"/", "/ws", "/readyz"} < set(ROUTES)


@pytest.mark.parametrize("path", [*ROUTES, "/none"])
def test_a_route_gets_the_same_response(path):
    bodies = {"GET": None, "HEAD": None, "OPTIONS": None, "POST": json.dumps(CALL), "PUT": json.dumps(CALL)}
    compare(path, {verb: partial(EntryPoint.http, verb=verb, path=path, body=body) for verb, body in bodies.items()})


def header_of(entry_point, name, body):
    response, _ = entry_point.send("POST", "/", json.dumps(body))
    return response.getheader(name)


@pytest.mark.parametrize("name", ["axolotl-head", "set-cookie"])
def test_an_answer_names_the_same_head(name):
    bodies = [CALL, MIXED, *MIXED]
    compare(name, {str(body): partial(header_of, name=name, body=body) for body in bodies})


def test_headers_have_the_same_effect():
    head = header_of(OPEN[0], "axolotl-head", CALL)
    headers = [
        {"axolotl-head": head},
        {"axolotl-head": "x"},
        {"cookie": f"axolotl-head={head}"},
        {"content-type": "text/plain"},
        {"accept-encoding": "gzip"},
        {"authorization": "Bearer of-another-server"},
        {"x-forwarded-for": "x"},
    ]

    def call_with(entry_point, header):
        return entry_point.with_headers(header).post(CALL)

    compare("headers", {str(header): partial(call_with, header=header) for header in headers})
