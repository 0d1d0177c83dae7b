"""What a follower costs its upstream, beside what an observer costs the validators, and the delay that a follower adds."""

import re
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from itertools import pairwise
from statistics import median
from typing import Any
from urllib.parse import urlsplit

from .chain import TRANSFER, Chain, cpu_seconds, get, height, status, voters
from .client import GATEWAY, TIMEOUT_S, Connection, MeasurementError, require, until

READERS = 8
RATE = 50
# A follower's HTTP port is the one above its JSON-RPC port.
FIRST_PORT = 18_000
SETTLE_S = 3
# Two intervals between empty blocks.
REST_S = 10
# The most that the template's pause of 250 ms allows. The first blocks of a load skip it.
PACED_BLOCKS_PER_S = 5
LOAD_S = 12
RECEIPTS = 40
# Longer than the pause between blocks.
RECEIPT_INTERVAL_S = 0.3
POLL_S = 0.001

# Milliseconds of CPU and kB sent in a second, by workload and pid.
Usage = dict[str, dict[int, tuple[float, float]]]


def url(port: int) -> str:
    return f"http://127.0.0.1:{port}"


def rpc_port(pid: int) -> int:
    [node] = [node for node in status()["nodes"].values() if node["runtime"] and node["runtime"]["pid"] == pid]
    return int(urlsplit(node["rpc_url"]).port or 80)


def sent_bytes() -> dict[tuple[int, str], int]:
    """Returns the payload that each open TCP connection has sent, by pid and addresses. /proc counts none by process."""
    listing = subprocess.run(["ss", "--tcp", "--info", "--numeric", "--processes", "--oneline"], capture_output=True, text=True, check=False)
    require(listing.returncode == 0, f"ss: {listing.stderr}")
    found = re.findall(r"(\S+ +\S+) +users:.*?pid=(\d+).* bytes_sent:(\d+)", listing.stdout)
    return {(int(pid), " ".join(ends.split())): int(count) for ends, pid, count in found}


def window(chain: Chain, pids: list[int], seconds: float) -> dict[int, tuple[float, float]]:
    """Returns the usage of each process. The bytes of a connection that ends meanwhile are left out."""
    first, before = height(), sent_bytes()
    cpu, began = {pid: cpu_seconds([pid]) for pid in pids}, time.monotonic()
    time.sleep(seconds * chain.scale)
    cpu, took = {pid: cpu_seconds([pid]) - cpu[pid] for pid in pids}, time.monotonic() - began
    sent = {ends: count - before.get(ends, 0) for ends, count in sent_bytes().items()}
    found = {pid: (1000 * cpu[pid] / took, sum(count for (owner, _), count in sent.items() if owner == pid) / 1e3 / took) for pid in pids}
    chain.details.append({"blocks": height() - first, "cpu_ms_and_kb_a_second": found})
    return found


def is_paced() -> bool:
    before = height()
    time.sleep(2)
    return height() - before <= 2 * PACED_BLOCKS_PER_S


def usage(chain: Chain, pids: list[int], entry: int, readers: list[int]) -> Usage:
    """Measures at rest and under a load on the port `entry`. The gateway would move that load's reads to the observers."""
    def has_reached(port: int, wanted: int) -> bool:
        with closing(Connection(port)) as reader:
            return int(reader.timed("eth_blockNumber")[0], 16) >= wanted

    time.sleep(SETTLE_S * chain.scale)
    found = {"At rest": window(chain, pids, REST_S)}
    with chain.load(RATE, 2 * TIMEOUT_S + LOAD_S * chain.scale, url(entry)):
        until("the end of the burst", is_paced)
        found[f"{RATE} transfers a second"] = window(chain, pids, LOAD_S)
        # A reader that has fallen behind would look cheap.
        head = height()
        for port in readers:
            until(f"the reader at port {port} to keep up", partial(has_reached, port, head), timeout_s=5)
    return found


def cost(name: str, pids: list[int], readers: int, without: Usage, served: Usage) -> Iterator[tuple[str, float]]:
    """Yields what each reader adds to these processes together."""
    for workload, after in served.items():
        for index, unit in enumerate(["CPU, ms a second", "sent, kB a second"]):
            yield f"{workload}, {name}, {unit}", sum(after[pid][index] - without[workload][pid][index] for pid in pids) / readers


@contextmanager
def following(chain: Chain, upstream: int, ports: list[int]) -> Iterator[None]:
    """Runs a ready follower of the port `upstream` on each port."""
    def is_ready(follower: subprocess.Popen[bytes], port: int) -> bool:
        require(follower.poll() is None, f"the follower at port {port} exited with {follower.returncode}")
        with suppress(OSError, MeasurementError):
            get(port + 1, "/readyz")
            return True
        return False

    genesis = status()["genesis_hash"]
    with ExitStack() as stack:
        started = {}
        for port in ports:
            directory = chain.home / "followers" / str(port)
            directory.mkdir(parents=True, exist_ok=True)
            command = [str(word) for word in (chain.program, "node", "--follow", url(upstream), "--genesis-hash", genesis,
                                              "--data-dir", directory / "data", "--rpc-port", port, "--http-port", port + 1)]
            with (directory / "node.log").open("a") as log:
                started[port] = subprocess.Popen(command, env=chain.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
            stack.enter_context(started[port])
            stack.callback(started[port].terminate)
        for port, follower in started.items():
            chain.wait(f"the follower at port {port}", partial(is_ready, follower, port))
        yield


def delays(chain: Chain, upstream: int, first: int, second: int) -> Iterator[tuple[str, float]]:
    """Yields how much later each of two followers in line shows a receipt than its upstream does."""
    def seen_at(sent: str, server: Connection) -> float:
        until("a receipt", lambda: server.timed("eth_getTransactionReceipt", sent)[0], POLL_S)
        return time.monotonic()

    added = []
    with following(chain, upstream, [first]), following(chain, first, [second]), ExitStack() as stack, ThreadPoolExecutor(3) as pool:
        line = [stack.enter_context(closing(Connection(port))) for port in (upstream, first, second)]
        for raw in chain.sign([TRANSFER] * chain.scaled(RECEIPTS)):
            time.sleep(RECEIPT_INTERVAL_S)
            sent, _ = line[0].timed("eth_sendRawTransaction", raw)
            added.append([1000 * (later - earlier) for earlier, later in pairwise(pool.map(partial(seen_at, sent), line))])
    chain.details.append({"added_ms": added})
    for name, samples in zip(["First", "Second"], zip(*added, strict=True), strict=True):
        yield f"{name} follower in line, added to a receipt, p50, ms", median(samples)
        yield f"{name} follower in line, added to a receipt, at most, ms", max(samples)


def observers() -> list[Any]:
    return [node for node in status()["nodes"].values() if node["role"] == "observer" and node["state"] == "healthy"]


def followers(chain: Chain) -> Iterator[tuple[str, float]]:
    """CPU and bytes that a follower costs its upstream, and an observer the validators; the delay of two followers in line"""
    count = max(2, min(READERS, chain.scaled(READERS)))
    ports = [FIRST_PORT + 2 * index for index in range(count)]
    # A baseline may be older than followers.
    has_followers = "--follow" in chain.run("node", "--help")
    chain.start(settings={"MAX_OBSERVERS": str(count)} | ({"NODE_ENV": "SERVE_FOLLOWERS=true"} if has_followers else {}))
    validators, gateway = voters(), chain.pid_with("gateway")
    # The upstream neither leads nor takes the load, which would add their noise.
    entry, upstream = rpc_port(validators[0]), rpc_port(validators[-1])
    measure = partial(usage, chain, [*validators, gateway], entry)
    without = measure([])
    if has_followers:
        yield from delays(chain, upstream, ports[0], ports[1])
        with following(chain, upstream, ports):
            yield from cost("a node for each follower", validators[-1:], count, without, measure(ports))
        with following(chain, GATEWAY[1], ports):
            served = measure(ports)
        yield from cost("the gateway for each follower", [gateway], count, without, served)
        yield from cost("the nodes behind it for each follower", validators, count, without, served)
    chain.run("scale", "--observers", count)
    chain.wait("the observers", lambda: len(observers()) == count)
    served = measure([rpc_port(node["runtime"]["pid"]) for node in observers()])
    yield from cost("all validators for each observer", validators, count, without, served)
