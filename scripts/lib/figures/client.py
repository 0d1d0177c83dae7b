"""A JSON-RPC client on bare sockets. It shares the cores with the chain, and http.client costs more than a cheap call does."""

import json
import re
import select
import socket
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from typing import Any, TypeVar

T = TypeVar("T")

GATEWAY = ("127.0.0.1", 8545)
TIMEOUT_S = 60
CONTENT_LENGTH = re.compile(rb"content-length: (\d+)", re.IGNORECASE)


class MeasurementError(Exception):
    """A run has no valid result."""


def require(condition: object, otherwise: str) -> None:
    if not condition:
        raise MeasurementError(otherwise)


def until(what: str, condition: Callable[[], T | None], poll_s: float = 0.02, timeout_s: float = TIMEOUT_S) -> T:
    """Returns the first result that is true."""
    deadline = time.monotonic() + timeout_s
    while not (result := condition()):
        require(time.monotonic() < deadline, f"waited {timeout_s:.0f} s for {what}")
        time.sleep(poll_s)
    return result


def message(method: str, *params: object) -> dict[str, object]:
    return {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}


def post(document: object, headers: bytes = b"") -> bytes:
    body = json.dumps(document).encode()
    head = b"POST / HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-type: application/json\r\n" + headers
    return b"%scontent-length: %d\r\n\r\n%s" % (head, len(body), body)


def result_of(answer: Any) -> Any:
    if "result" not in answer:
        raise MeasurementError(f"the gateway answered {answer}")
    return answer["result"]


class Connection:
    """One connection to the gateway or a node, with one request at a time."""

    def __init__(self, port: int = GATEWAY[1], headers: bytes = b"") -> None:
        self.headers = headers
        self.socket = socket.create_connection((GATEWAY[0], port), TIMEOUT_S)

    def close(self) -> None:
        self.socket.close()

    def _read(self) -> bytes:
        data = self.socket.recv(100_000)
        require(data, "the gateway closed the connection")
        return data

    def receive(self) -> bytes:
        """Returns the body of the next answer."""
        data = self._read()
        while b"\r\n\r\n" not in data:
            data += self._read()
        head, _, body = data.partition(b"\r\n\r\n")
        if not head.startswith(b"HTTP/1.1 200"):
            raise MeasurementError(f"the gateway answered {data[:500]!r}")
        if length := CONTENT_LENGTH.search(head):
            while len(body) < int(length[1]):
                body += self._read()
            return body
        # Chunked. The JSON has no line breaks, so sizes and chunks alternate.
        while not body.endswith(b"\r\n0\r\n\r\n"):
            body += self._read()
        return b"".join(body.split(b"\r\n")[1::2])

    def timed(self, method: str, *params: object) -> tuple[Any, float]:
        """Returns the result of a call, and its seconds without encoding and decoding."""
        request = post(message(method, *params), self.headers)
        began = time.perf_counter()
        self.socket.sendall(request)
        body = self.receive()
        took = time.perf_counter() - began
        return result_of(json.loads(body)), took


def call(method: str, *params: object) -> Any:
    with closing(Connection()) as connection:
        return connection.timed(method, *params)[0]


def batch(method: str, params: list[Any]) -> list[Any]:
    """Calls a method once for each parameter, in one request."""
    with closing(Connection()) as connection:
        connection.socket.sendall(post([message(method, param) | {"id": index} for index, param in enumerate(params)]))
        answers = json.loads(connection.receive())
    require(isinstance(answers, list), f"the gateway refused a batch of {method}")
    return [result_of(answer) for answer in sorted(answers, key=lambda answer: answer["id"])]


def calls_per_second(connections: int, seconds: float, method: str, *params: object) -> float:
    """Repeats one call in a closed loop. Every answer must have the result of the first."""
    request, expected = post(message(method, *params)), call(method, *params)
    checked: list[bytes] = []
    with ExitStack() as stack, select.epoll() as poll:
        opened = [stack.enter_context(closing(Connection())) for _ in range(connections)]
        by_descriptor = {connection.socket.fileno(): connection for connection in opened}
        count, began = 0, time.monotonic()
        for connection in opened:
            poll.register(connection.socket, select.EPOLLIN)
            connection.socket.sendall(request)
        while (took := time.monotonic() - began) < seconds or not count:
            ready = poll.poll(TIMEOUT_S)
            require(ready, "the gateway stopped answering")
            for descriptor, _ in ready:
                connection = by_descriptor[descriptor]
                if (body := connection.receive()) not in checked:
                    require(result_of(json.loads(body)) == expected, f"{method} changed its result")
                    checked.append(body)
                connection.socket.sendall(request)
            count += len(ready)
    return count / took
