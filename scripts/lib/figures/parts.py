"""The measurements. Each starts a new chain and yields its figures; its docstring is its line in --help."""

import json
import os
import random
import re
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, closing
from pathlib import Path
from statistics import mean, median
from typing import Any

from .chain import (
    TRANSFER,
    Chain,
    cpu_seconds,
    height,
    pss_mb,
    receipt,
    status,
    traffic_bytes,
    transact,
    voters,
)
from .client import Connection, batch, call, calls_per_second, require, until
from .migration import migration

Figures = Iterator[tuple[str, float]]

# Creates a contract that returns its slot 0, or with call data emits a log of the size of an ERC-20 transfer's:
# CALLDATASIZE PUSH1 12 JUMPI PUSH0 SLOAD PUSH0 MSTORE PUSH1 32 PUSH0 RETURN JUMPDEST CALLER CALLER CALLER PUSH1 32 PUSH0 LOG3
CONTRACT = "0x60015f5573" + "36600c575f545f5260205ff35b33333360205fa3" + "5f526014600cf3"
READ_CONNECTIONS = 32
BUSY_BLOCK_TRANSACTIONS = 230
# Several times what a node caches. A prime, so that nodes that take turns each see every block.
BUSY_BLOCKS = 61
# A receipt that takes this long has waited for the template's pause of 250 ms.
PAUSED_S = 0.2
# The registry replaces nobody for this long after an operator has started a node.
AFTER_START_S = 5
# A recovery counts only validators that have been connected for this long.
HOLD_DOWN_S = 10


def rest(chain: Chain) -> Figures:
    """CPU and traffic of an idle chain, and its leader failover"""
    chain.start()
    time.sleep(3 * chain.scale)
    pids = chain.pids()
    cpu, traffic, began = cpu_seconds(pids), traffic_bytes(), time.monotonic()
    # Two intervals between empty blocks.
    time.sleep(10 * chain.scale)
    took = time.monotonic() - began
    yield "CPU at rest, % of a core", 100 * (cpu_seconds(pids) - cpu) / took
    yield "Traffic at rest, GB a day", (traffic_bytes() - traffic) / took * 86_400 / 1e9
    [raw] = chain.sign([TRANSFER])
    began = end(voters()[:1], signal.SIGKILL)
    transact(raw)
    yield "Idle leader killed, until the next receipt, s", time.monotonic() - began


def sequential(chain: Chain) -> Figures:
    """100 transactions, each awaiting its receipt"""
    chain.start()
    signed = [chain.sign([TRANSFER])[0] for _ in range(chain.scaled(100))]
    began = time.monotonic()
    for raw in signed:
        transact(raw)
    yield "Send and await the receipt, ms each", 1000 * (time.monotonic() - began) / len(signed)


def deploy(chain: Chain) -> dict[str, str]:
    """Creates CONTRACT, and returns a transaction that emits a log."""
    [raw] = chain.sign([{"data": CONTRACT, "gas": hex(200_000)}])
    return {"to": transact(raw)["contractAddress"], "data": "0x01", "gas": hex(30_000)}


def send_block(chain: Chain, transactions: list[dict[str, str]]) -> list[str]:
    """Sends the lowest nonce last, so that all become executable at once, however a program paces its blocks."""
    first, *others = chain.sign(transactions)
    hashes = batch("eth_sendRawTransaction", others)
    call("eth_sendRawTransaction", first)
    receipt(hashes[-1])
    return hashes


def reads(chain: Chain) -> Figures:
    """eth_call and eth_getLogs a second; old receipts, and sparse logs in busy blocks"""
    chain.start()
    emit = deploy(chain)
    logs = {"address": emit["to"], "fromBlock": hex(height() + 1)}
    send_block(chain, [emit] * 100)
    logs["toBlock"] = hex(height())
    require(len(call("eth_getLogs", logs)) == 100, "recent logs are missing")
    for method, *params in [("eth_call", {"to": emit["to"]}, "latest"), ("eth_getLogs", logs)]:
        own, others = time.process_time(), cpu_seconds(chain.pids())
        yield f"{method} a second", calls_per_second(READ_CONNECTIONS, 2 * chain.scale, str(method), *params)
        chain.details.append({"client_cpu_s": time.process_time() - own, "chain_cpu_s": cpu_seconds(chain.pids()) - others})

    first = height() + 1
    half = [TRANSFER] * (BUSY_BLOCK_TRANSACTIONS // 2)
    blocks = [send_block(chain, [*half[1:], emit, *half]) for _ in range(chain.scaled(BUSY_BLOCKS))]
    logs |= {"fromBlock": hex(first), "toBlock": hex(height())}
    chain.details.append({"batches": len(blocks), "blocks": height() + 1 - first})
    with closing(Connection()) as gateway:
        for name, asked in [("A cached", blocks[-1]), ("An old", [random.choice(hashes) for hashes in blocks * 8])]:
            answers = [gateway.timed("eth_getTransactionReceipt", sent) for sent in asked]
            require(all(found for found, _ in answers), "a receipt is missing")
            yield f"{name} receipt, µs", 1e6 * median(took for _, took in answers)
        answers = [gateway.timed("eth_getLogs", logs) for _ in range(7)]
        require(all(len(found) == len(blocks) for found, _ in answers), "old logs are missing")
        yield "Sparse logs, µs a busy block", 1e6 * median(took for _, took in answers) / len(blocks)


def saturate(chain: Chain, seconds: float, *arguments: object) -> Any:
    return chain.bench(max(1, seconds * chain.scale), "--in-flight", min(2000, chain.scaled(2000)), *arguments)


def transfers(chain: Chain) -> Figures:
    """saturated transfers a second, and the memory of all processes"""
    chain.start()
    pids, nodes, registry = chain.pids(), voters(), chain.pid_with("serve")
    memory = [pss_mb(pids)]
    with ThreadPoolExecutor() as pool:
        load = pool.submit(saturate, chain, 6)
        while wait([load], 1).not_done:
            memory.append(pss_mb(pids))
    yield "Saturated, transfers a second", load.result()["finalised_per_s"]
    yield "Saturated, finality p50, ms", load.result()["final_ms"]["p50"]
    yield "Saturated, peak PSS of all processes, MB", max(sum(sample.values()) for sample in memory)
    yield "Saturated, peak PSS of a node, MB", max(sample[node] for sample in memory for node in nodes)
    yield "Saturated, peak PSS of the registry, MB", max(sample[registry] for sample in memory)


def end(pids: list[int], number: signal.Signals) -> float:
    """Signals processes and waits until they have exited. Returns the time of the signal."""
    began = time.monotonic()
    for pid in pids:
        os.kill(pid, number)
    until("a validator to exit", lambda: not any(Path(f"/proc/{pid}/exe").exists() for pid in pids), 0.002)
    return began


def next_block() -> float:
    """Waits for a new block, and returns the seconds that this took."""
    began, before = time.monotonic(), height()
    until("a block", lambda: height() > before, 0.01)
    return time.monotonic() - began


def receipt_wait(chain: Chain) -> float:
    [raw] = chain.sign([TRANSFER])
    began = time.monotonic()
    transact(raw)
    return time.monotonic() - began


def end_burst(chain: Chain) -> None:
    """Uses up the blocks that skip the pause, as a steady load does in its first seconds."""
    for _ in range(chain.scaled(300)):
        if receipt_wait(chain) > PAUSED_S and receipt_wait(chain) > PAUSED_S:
            return


def failover(chain: Chain) -> Figures:
    """the longest gap between blocks after the leader is killed under load"""
    chain.start()
    end_burst(chain)
    with chain.load(100, 60):
        time.sleep(chain.scale)
        leader = voters()[0]
        next_block()
        os.kill(leader, signal.SIGKILL)
        # The leader may have proposed one more block.
        yield "Leader killed, longest gap between blocks, s", max(next_block() for _ in range(3))


def disk(chain: Chain) -> Figures:
    """bytes on a node's disk for a transfer, after 300,000"""
    chain.start()
    # A fixed rate, because the state history and the number of blocks depend on it. Two slow cores sustain this one.
    rate, wanted = 1000, chain.scaled(300_000)
    report = chain.bench(wanted / rate, "--rate", rate, "--batch", 20, "--senders", min(1000, chain.scaled(1000)), "--drain", "2m")
    require(report["finalised"] >= 0.99 * wanted, f"only {report['finalised']} of {wanted} transfers were accepted: {report['refusals']}")
    chain.run("down")
    yield "Disk of a node, bytes a transfer", mean(node["bytes"] / node["transactions"] for node in chain.disk_usage())


def origin(chain: Chain) -> Figures:
    """disk, startup time and memory of a chain that begins at height 0, and of one that begins at 80 million"""
    figures = {}
    # In either order, since the first start warms the page cache.
    for first in random.sample([0, 80_000_000], 2):
        began = time.monotonic()
        chain.start("--nodes", 1, origin=first)
        figures[f"First start at origin {first:,}, s"] = time.monotonic() - began
        for raw in chain.sign([TRANSFER] * chain.scaled(100)):
            transact(raw)
        require(height() > first, f"the chain did not begin at {first}")
        chain.run("down")
        [node] = chain.disk_usage()
        figures[f"Disk at origin {first:,}, kB"] = node["bytes"] / 1e3
        # An index by height could be a sparse file, which only its length shows.
        figures[f"File lengths at origin {first:,}, kB"] = sum(path.stat().st_size for path in chain.home.glob("nodes/*/data/**/*")) / 1e3
        began = time.monotonic()
        chain.start()
        figures[f"Restart at origin {first:,}, s"] = time.monotonic() - began
        figures[f"PSS of the node at origin {first:,}, MB"] = max(pss_mb(voters()).values())
        chain.destroy()
    yield from sorted(figures.items())


def finality(chain: Chain) -> Figures:
    """time to finality at a steady 50 transfers a second"""
    chain.start()
    end_burst(chain)
    report = chain.bench(8 * chain.scale, "--rate", 50)
    for percentile in ("p50", "p99"):
        yield f"Finality at 50 a second, {percentile}, ms", report["final_ms"][percentile]


def contracts(chain: Chain) -> Figures:
    """saturated ERC-20 transfers and swaps a second"""
    for workload in ("erc20", "swap"):
        chain.start()
        report = saturate(chain, 4, "--workload", workload, "--holders", chain.scaled(1000))
        yield f"Saturated, {workload} a second", report["finalised_per_s"]
        chain.destroy()


def validators(chain: Chain) -> Figures:
    """saturated transfers a second with ten validators"""
    chain.start("--nodes", 10)
    yield "Ten validators, transfers a second", saturate(chain, 6)["finalised_per_s"]


def recovery(chain: Chain) -> Figures:
    """two of four validators stop, and spares take their seats"""
    chain.start("--spares", 2)
    [raw] = chain.sign([TRANSFER])
    with chain.load(100, 120):
        time.sleep(HOLD_DOWN_S)
        began = end(voters()[:2], signal.SIGTERM)
        transact(raw)
        yield "Two of four stopped, until the next receipt, s", time.monotonic() - began


def hang(chain: Chain) -> Figures:
    """the disks of two of four validators hang, and then of three; needs strace"""

    def hang_disks(count: int) -> float:
        time.sleep(HOLD_DOWN_S)
        for pid in voters()[:count]:
            command = f"strace -qq -f -o /dev/null -e trace=fsync,fdatasync -e inject=fsync,fdatasync:delay_enter=900s -p {pid}"
            tracers.callback(tracers.enter_context(subprocess.Popen(command.split(), stderr=subprocess.DEVNULL)).kill)
        return time.monotonic()

    def await_alert(after: int) -> None:
        while True:
            with webhook.accept()[0] as connection:
                request = b""
                while not request.endswith(b"}") and (more := connection.recv(10_000)):
                    request += more
                connection.sendall(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n")
                if (halt := re.search(rb"halted at block (\d+)", request)) and int(halt[1]) >= after:
                    return

    with socket.create_server(("127.0.0.1", 0)) as webhook, ExitStack() as tracers:
        webhook.settimeout(60)
        chain.start(settings={"ALERT_WEBHOOK_URL": f"http://127.0.0.1:{webhook.getsockname()[1]}"})
        [raw] = chain.sign([TRANSFER])
        began = hang_disks(2)
        # The tracers take a moment to attach.
        time.sleep(1)
        resumed = int(transact(raw)["blockNumber"], 16)
        yield "Two of four disks hung, until the next receipt, s", time.monotonic() - began
        # That halt may have ended before its alert was due.
        began = hang_disks(3)
        await_alert(resumed)
        yield "Three of four disks hung, until the alert, s", time.monotonic() - began


def replace_leader(chain: Chain) -> float:
    """Stops the leader under load, and returns the seconds until four validators vote again."""
    with chain.load(100, 200 * max(1, chain.scale)):
        time.sleep(AFTER_START_S)
        leader = voters()[0]
        began = end([leader], signal.SIGTERM)
        chain.wait("four voters", lambda: len(set(voters()) - {leader}) == 4)
        return time.monotonic() - began


def state(chain: Chain) -> Figures:
    """replacement of a validator among a million accounts and as many slots, by state sync and by a spare"""
    size, nodes = chain.scaled(1_000_000), [chain.home / f"nodes/node{number}/data" for number in range(1, 5)]
    authority = json.loads(chain.run("keys", "init", "--json", "--data-dir", "authority"))["public_key"]
    # With fewer than 1,000 blocks, a new node would execute them instead of copying the state.
    chain.run("bench", "fill", "--blocks", 1200, "--accounts", size, "--slots", size, "--min-block-interval", "250ms",
              "--authority-key", authority, "--keys", *nodes)
    yield "Disk of a node, MB", sum(path.stat().st_blocks for path in nodes[0].rglob("*")) * 512 / 1e6
    chain.run("registry", "adopt", "--genesis", nodes[0] / "genesis.json", "--authority-key", "authority/node.key",
              "--data-dir", chain.home / "registry")
    for spares, name in enumerate(["by state sync", "by a spare"]):
        chain.start("--spares", spares)
        yield f"Leader stopped, until replaced {name}, s", replace_leader(chain)
        chain.run("down")


def backup(chain: Chain) -> Figures:
    """cost of the continuous backup, receipts lost with the site, and the time to restore"""
    archive, password = chain.directory / "archive", chain.directory / "password"
    password.write_text("the password of a benchmark\n")
    chain.start(settings={"BACKUP_URL": str(archive), "BACKUP_PASSWORD_FILE": str(password)})
    until("the archive", lambda: (status().get("archive") or {}).get("height") is not None, 0.2)
    heads = []
    with chain.load(min(500, chain.scaled(500)), 60 + 10 * chain.scale):
        archiver = chain.pid_with("--supervised")
        cpu, began = cpu_seconds([archiver]), time.monotonic()
        # The site is lost at any moment between two segments.
        seconds = random.uniform(6, 8) * max(1, chain.scale)
        while (lost_at := time.monotonic()) < began + seconds:
            heads.append((time.monotonic(), call("eth_getBlockByNumber", "latest", False)))
            time.sleep(0.05)
        yield "Archiver's CPU, % of a core", 100 * (cpu_seconds([archiver]) - cpu) / (lost_at - began)
        yield "Archiver's PSS, MB", pss_mb([archiver])[archiver]
        chain.destroy()
    began = time.monotonic()
    restored = json.loads(chain.run("restore", archive, "--password-file", password, "--old-site-is-off", "--accept-data-loss", "--json"))
    yield "Time to restore, s", time.monotonic() - began
    kept = [(seen_at, head) for seen_at, head in heads if int(head["number"], 16) <= restored["height"]]
    require(kept, "the whole load was lost")
    seen_at, head = kept[-1]
    require(call("eth_getBlockByNumber", head["number"], False)["hash"] == head["hash"], "the restored chain has other blocks")
    yield "Receipts lost with the site, s", lost_at - seen_at


def upgrade(chain: Chain) -> Figures:
    """the longest wait for a receipt in a rolling upgrade to this program, also from that of --baseline"""
    chain.start()
    release = shutil.copy(chain.driver, chain.directory / "axolotl-next")
    # The registry tells releases apart by their bytes.
    with open(release, "ab") as file:
        file.write(b"\n")
    waits = []

    def has_ended() -> bool:
        waits.append(receipt_wait(chain))
        return bool(status()["upgrade"]["phase"] != "upgrading")

    with chain.load(100, 200):
        chain.run("registry", "upgrade", "start", release, "--data-dir", chain.home / "registry")
        chain.wait("the upgrade", has_ended)
    outcome = status()["upgrade"]
    require(outcome["phase"] == "completed", f"the upgrade ended as {outcome}")
    yield "Rolling upgrade, longest wait for a receipt, s", max(waits)


PARTS: dict[str, Callable[[Chain], Figures]] = {
    part.__name__: part
    for part in (sequential, reads, transfers, rest, failover, disk, origin, finality, contracts, validators, recovery, hang, state,
                 backup, upgrade, migration)
}
DEFAULT_PARTS = ["sequential", "reads", "transfers", "rest", "failover"]
