"""Tokens, origins and lists of methods admit the same clients at every entry point.

AXOLOTL_JWT_SECRET_FILE: the secret of JSON Web Tokens.
"""

import base64
import hmac
import json
import os
import time
from functools import partial
from pathlib import Path

import pytest
from entry_points import ADMITTED, OPEN, SECRETS, bearer, compare, exchange, request
from routing_table import READS, valid_params
from websockets.exceptions import InvalidStatus

JWT_SECRET = bytes.fromhex(Path(os.environ["AXOLOTL_JWT_SECRET_FILE"]).read_text())
ALLOWED_ORIGIN = "https://app.example"
# The token `follower` allows only the first, and the entry points allow all but the last.
CALLS = [request("eth_chainId"), request("net_version"), request("trace_block", ["0x1"])]


def basic(name, secret):
    return {"authorization": "Basic " + base64.b64encode(f"{name}:{secret}".encode()).decode()}


def jwt(age):
    def encoded(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    parts = [{"alg": "HS256", "typ": "JWT"}, {"iat": int(time.time()) - age}]
    signed = b".".join(encoded(json.dumps(part).encode()) for part in parts)
    return bearer((signed + b"." + encoded(hmac.digest(JWT_SECRET, signed, "sha256"))).decode())


# A client's headers, and the status that it gets. A JSON Web Token must be made when it is used.
CLIENTS = {
    "no token": (lambda: {"authorization": ""}, 401),
    "a wrong token": (lambda: bearer("0" * 64), 401),
    "a token for all methods": (lambda: bearer(SECRETS["test"]), 200),
    "a token for some methods": (lambda: bearer(SECRETS["follower"]), 200),
    "a token as a password": (lambda: basic("test", SECRETS["test"]), 200),
    "a fresh JSON Web Token": (lambda: jwt(age=0), 200),
    "a stale JSON Web Token": (lambda: jwt(age=3_600), 401),
    "an allowed origin": (lambda: {"origin": ALLOWED_ORIGIN}, 200),
    "another origin": (lambda: {"origin": "https://other.example"}, 403),
    "a browser wallet": (lambda: {"origin": "chrome-extension://wallet"}, 200),
}


def visit(entry_point, headers):
    """Returns what a client with these headers gets by each way of calling."""
    client = entry_point.with_headers(headers)
    preflight = {"access-control-request-method": "POST", "access-control-request-headers": "authorization"}
    seen = {
        "calls": [client.post(call) for call in CALLS],
        "batch": client.post(CALLS),
        "preflight": client.with_headers(preflight).http("OPTIONS"),
        "probe": client.http("GET", "/readiness"),
    }
    try:
        with client.socket() as socket:
            seen["WebSocket"] = exchange(socket, CALLS)
    except InvalidStatus as refusal:
        seen["WebSocket"] = refusal.response.status_code
    return seen


@pytest.mark.parametrize("case", CLIENTS)
def test_a_client_is_admitted_or_refused_alike(case):
    make_headers, status = CLIENTS[case]
    headers = make_headers()
    assert ADMITTED[0].with_headers(headers).post(CALLS[0])["status"] == status
    compare(case, {case: partial(visit, headers=headers)}, ADMITTED)


def test_the_same_origins_are_allowed_by_default():
    origins = ["http://localhost:3000", ALLOWED_ORIGIN, "null"]
    compare("default origins", {origin: partial(visit, headers={"origin": origin}) for origin in origins}, OPEN)


@pytest.mark.parametrize("method", READS)
def test_the_token_that_the_manual_gives_followers_is_enough_for_a_read(method):
    call = request(method, valid_params(method)[0])

    def outcome(entry_point):
        return entry_point.post(call)["body"].get("error", "answered")

    compare(f"{method} behind a token", {method: outcome}, ADMITTED)
