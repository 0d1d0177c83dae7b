"""Steady transfers and reads. The first call that fails ends the run, and none is retried."""

import queue
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from functools import partial
from itertools import count
from typing import Any

from figures.chain import SENDER, TRANSFER
from figures.client import Connection, MeasurementError, require, until

from .site import ENDPOINTS, FOLLOWER, GATEWAYS, Access, Endpoint

RECEIPT_POLL_INTERVAL_S = 0.05
FEES = {"maxFeePerGas": hex(10**12), "maxPriorityFeePerGas": "0x1"}


def call(access: Access, endpoint: Endpoint, method: str, *params: object) -> Any:
    try:
        with closing(Connection(endpoint.rpc_port, access.headers)) as connection:
            return connection.timed(method, *params)[0]
    except (MeasurementError, OSError) as error:
        raise MeasurementError(f"{method} at {endpoint.name} failed: {error}") from error


def block_of(receipt: Any) -> int:
    return int(receipt["blockNumber"], 16)


def height_at(access: Access, endpoint: Endpoint) -> int:
    return int(call(access, endpoint, "eth_blockNumber"), 16)


def require_receipt(access: Access, endpoint: Endpoint, receipt: Any) -> None:
    """A release may add fields to a receipt, or lack those that a later one has added."""
    found = call(access, endpoint, "eth_getTransactionReceipt", receipt["transactionHash"])
    subject = f"the acknowledged receipt of {receipt['transactionHash']} in block {block_of(receipt)}"
    require(found, f"{endpoint.name} answers null for {subject}")

    changed = {name: found[name] for name in receipt.keys() & found.keys() if found[name] != receipt[name]}
    require(not changed, f"{endpoint.name} has changed {subject}: {changed}")


class Balancer:
    """Spreads calls as a load balancer does, which drains a server before that is restarted."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._drained: set[Endpoint] = set()
        self._open_calls = dict.fromkeys(ENDPOINTS, 0)
        self.uses = dict.fromkeys(ENDPOINTS, 0)

    @contextmanager
    def one_of(self, endpoints: Sequence[Endpoint], turn: int) -> Iterator[Endpoint]:
        """Lends an endpoint. Waits while all of them are drained."""
        with self._changed:
            serving = self._changed.wait_for(lambda: [one for one in endpoints if one not in self._drained])
            endpoint = serving[turn % len(serving)]
            self._open_calls[endpoint] += 1
            self.uses[endpoint] += 1

        try:
            yield endpoint
        finally:
            with self._changed:
                self._open_calls[endpoint] -= 1
                self._changed.notify_all()

    def drain(self, endpoint: Endpoint) -> None:
        with self._changed:
            self._drained.add(endpoint)
            self._changed.wait_for(lambda: self._open_calls[endpoint] == 0)

    def restore(self, endpoint: Endpoint) -> None:
        with self._changed:
            self._drained.remove(endpoint)
            self._changed.notify_all()


class Load:
    """Four threads: one sends transfers, one collects their receipts, and two read those again."""

    def __init__(self, rate: int, access: Access) -> None:
        self.balancer = Balancer()
        self.receipts: list[Any] = []
        self.longest_wait_s = 0.0

        self._access = access
        self._interval_s = 1 / rate
        # Each transfer's hash, and when it was sent. None follows the last.
        self._sent: queue.SimpleQueue[tuple[str, float] | None] = queue.SimpleQueue()
        self._stopping = threading.Event()
        self._failures: list[Exception] = []
        self._threads: list[threading.Thread] = []

    def start(self) -> None:
        for work in (self._send, self._collect, partial(self._read, GATEWAYS), partial(self._read, [FOLLOWER])):
            thread = threading.Thread(target=self._record_failure, args=[work], daemon=True)
            thread.start()
            self._threads.append(thread)

    def finish(self) -> None:
        """Stops sending, and waits for the receipt of every transfer."""
        self._stopping.set()
        for thread in self._threads:
            thread.join()
        self.check()

    def check(self) -> None:
        if self._failures:
            raise MeasurementError(f"under load: {self._failures[0]}")

    def _record_failure(self, work: Callable[[], None]) -> None:
        try:
            work()
        except Exception as error:  # noqa: BLE001 - A thread that ends unnoticed would let the run pass.
            self._failures.append(error)

    def _turns(self) -> Iterator[int]:
        """Counts at the rate until the load stops. A slow call causes no burst afterwards."""
        for turn in count():
            due = time.monotonic() + self._interval_s
            yield turn
            if self._stopping.wait(max(0, due - time.monotonic())):
                return

    def _send(self) -> None:
        try:
            for nonce in self._turns():
                transfer = {"from": SENDER, "nonce": hex(nonce), **TRANSFER, **FEES}
                with self.balancer.one_of(GATEWAYS, nonce) as gateway:
                    signed = call(self._access, gateway, "eth_signTransaction", transfer)
                    sent = call(self._access, gateway, "eth_sendRawTransaction", signed["raw"])
                self._sent.put((sent, time.monotonic()))
        finally:
            self._sent.put(None)

    def _collect(self) -> None:
        for sent, sent_at in iter(self._sent.get, None):
            receipt = until(f"the receipt of {sent}", partial(self._receipt, sent), RECEIPT_POLL_INTERVAL_S)
            require(receipt["status"] == "0x1", f"transfer {sent} failed")

            self.receipts.append(receipt)
            self.longest_wait_s = max(self.longest_wait_s, time.monotonic() - sent_at)

    def _receipt(self, sent: str) -> Any:
        with self.balancer.one_of(GATEWAYS, len(self.receipts)) as gateway:
            return call(self._access, gateway, "eth_getTransactionReceipt", sent)

    def _read(self, endpoints: Sequence[Endpoint]) -> None:
        """Reads the state, and the newest receipt whose block the endpoint says that it has."""
        for turn in self._turns():
            with self.balancer.one_of(endpoints, turn) as endpoint:
                height = height_at(self._access, endpoint)
                nonce = int(call(self._access, endpoint, "eth_getTransactionCount", SENDER, hex(height)), 16)

                # The transfer with nonce N has receipt N.
                known = min(nonce, len(self.receipts))
                if known:
                    require_receipt(self._access, endpoint, self.receipts[known - 1])
