"""The four entry points of one chain, and the comparison of their answers.

AXOLOTL_RPC_URLS: those with default settings, in the order of NAMES.
AXOLOTL_GUARDED_URLS: those that restrict tokens, origins and methods, and have no signer.
AXOLOTL_TOKEN_FILE: lines for their tokens `test`, which may call everything, and `follower`.
"""

import http.client
import json
import os
import time
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from differences import NAMES, entry_points_that_differ
from websockets.sync.client import connect

from node import DEADLINE

# Their values differ between any two responses, so only their presence is compared.
VOLATILE_HEADERS = {"date", "x-request-id"}
# HTTP clients hide the first two from an application. The others have a comparison of their own.
OMITTED_HEADERS = {"content-length", "transfer-encoding", "axolotl-head", "set-cookie"}
# What a failure prints at most, and of each value.
SHOWN_LINES = 20
SHOWN_CHARS = 200


def request(method, params=(), id=1):
    return {"jsonrpc": "2.0", "id": id, "method": method, "params": params}


def bearer(secret):
    return {"authorization": f"Bearer {secret}"}


def decoded(body):
    try:
        return json.loads(body)
    except ValueError:
        return body


@dataclass(frozen=True)
class EntryPoint:
    name: str
    url: str
    # Sent with every request.
    headers: dict = field(default_factory=dict)

    def with_headers(self, headers):
        return replace(self, headers=self.headers | headers)

    def send(self, verb, path, body):
        """Returns the response to a request, and its body."""
        address = urlsplit(self.url).netloc
        with closing(http.client.HTTPConnection(address, timeout=DEADLINE)) as connection:
            # A server that refuses a body answers without reading all of it.
            with suppress(BrokenPipeError, ConnectionResetError):
                connection.request(verb, path, body, {"content-type": "application/json"} | self.headers)
            response = connection.getresponse()
            return response, response.read()

    def http(self, verb, path="/", body=None):
        """Returns what is compared of a response."""
        response, content = self.send(verb, path, body)
        # A server names its kind in some texts for people.
        content = content.replace(b"this gateway", b"this node").replace(b"JSON-RPC gateway", b"JSON-RPC")

        headers = {name.lower(): value for name, value in response.getheaders()}
        headers = {
            name: "any" if name in VOLATILE_HEADERS else value
            for name, value in sorted(headers.items())
            if name not in OMITTED_HEADERS
        }
        return {"status": response.status, "body": decoded(content), "headers": headers}

    def post(self, body):
        """Sends bytes as they are, and anything else as JSON."""
        return self.http("POST", "/", body if isinstance(body, bytes) else json.dumps(body))

    def call(self, method, *params):
        """Returns the result of a call that must succeed."""
        answer = self.post(request(method, params))["body"]
        assert "result" in answer, f"{method} at the {self.name}: {answer}"
        return answer["result"]

    def socket(self, path="/"):
        url = self.url.replace("http", "ws", 1) + path
        return connect(url, additional_headers=self.headers, proxy=None, max_size=None)


def exchange(socket, body):
    """Sends a message, and returns the next one that is no notification."""
    socket.send(body if isinstance(body, (str, bytes)) else json.dumps(body))
    while True:
        message = json.loads(socket.recv(DEADLINE))
        if "method" not in message:
            return message


def _from_environment(variable):
    urls = os.environ[variable].split(",")
    return [EntryPoint(name, url) for name, url in zip(NAMES, urls, strict=True)]


OPEN = _from_environment("AXOLOTL_RPC_URLS")
SECRETS = dict(line.split()[:2] for line in Path(os.environ["AXOLOTL_TOKEN_FILE"]).read_text().splitlines())
# The guarded entry points, as a client with all rights calls them.
ADMITTED = [one.with_headers(bearer(SECRETS["test"])) for one in _from_environment("AXOLOTL_GUARDED_URLS")]


def until(what, condition):
    """Returns the first true value of a condition."""
    deadline = time.monotonic() + DEADLINE
    while not (value := condition()):
        assert time.monotonic() < deadline, f"waited {DEADLINE} s for {what}"
        time.sleep(0.02)
    return value


def common_head(entry_points):
    """Waits until all entry points show the same height, and returns it."""

    def height_of_all():
        heights = {entry_point.call("eth_blockNumber") for entry_point in entry_points}
        return heights.pop() if len(heights) == 1 else None

    return until("a common head", height_of_all)


def posting(bodies):
    """Returns the questions that post these bodies."""
    return {str(body): partial(EntryPoint.post, body=body) for body in bodies}


def _answers_at_one_head(ask, entry_points, head):
    """Returns the answers by entry point, and the head at which they were given.

    Answers from both sides of an empty block differ with good reason, so they are no sample.
    """
    while True:
        answers = {entry_point.name: ask(entry_point) for entry_point in entry_points}
        if not _deviating(answers):
            return answers, head
        head_before, head = head, common_head(entry_points)
        if head == head_before:
            return answers, head


def _deviating(answers):
    """Returns the entry points whose answer is not the gateway's."""
    return {name for name, answer in answers.items() if answer != answers[NAMES[0]]}


def _describe(answers, path=""):
    """Yields a text for each innermost member in which the answers differ."""
    values = list(answers.values())
    if all(isinstance(value, list) and len(value) == len(values[0]) for value in values):
        yield from _describe({name: dict(enumerate(value)) for name, value in answers.items()}, path)
    elif all(isinstance(value, dict) for value in values):
        for key in dict.fromkeys(key for value in values for key in value):
            yield from _describe({name: value.get(key, "(absent)") for name, value in answers.items()}, f"{path}/{key}")
    elif _deviating(answers):
        yield f"  {path}: " + "; ".join(f"{name}: {answer!s:.{SHOWN_CHARS}}" for name, answer in answers.items())


def compare(case, questions, entry_points=OPEN):
    """Checks that the entry points answer alike, except where `differences` lists the case.

    `questions` maps a description to a function that asks one entry point and returns its answer.
    """
    assert questions, f"{case} asks nothing"
    listed = entry_points_that_differ(case)
    head = common_head(entry_points)
    seen = set()
    faults = []

    for description, ask in questions.items():
        answers, head = _answers_at_one_head(ask, entry_points, head)
        deviating = _deviating(answers)
        seen |= deviating
        if deviating - listed:
            faults += [description[:SHOWN_CHARS], *_describe(answers)]

    if faults:
        pytest.fail("\n".join([f"{case} differs:", *faults[:SHOWN_LINES]]), pytrace=False)
    assert seen == listed, f"{case} no longer differs at {listed - seen}; update the list and the manual"
