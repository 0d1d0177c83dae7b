"""Chains with a history, which `axolotl bench fill` makes once for the cache, and what it costs to fetch, archive and restore it."""

import filecmp
import hashlib
import json
import os
import resource
import shutil
import signal
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .chain import (
    SENDER,
    TRANSFER,
    Chain,
    cpu_seconds,
    height,
    status,
    transact,
    voters,
)
from .client import MeasurementError, call, require, until
from .large_state import NODES, copy

BEGINS, ENDS = "backfilling older blocks", "backfill of older blocks complete"
BACKFILL_TIMEOUT_S = 1800
# The gas target of a block, in transfers. With more, the base fee would rise without end.
FULL_BLOCK = 485
EPOCHS = 10


def filled(chain: Chain, *arguments: object) -> Path:
    """Returns the directory in the cache that has the chain of these arguments. The driver makes it, so every program gets the same."""
    name = hashlib.sha256(repr(arguments).encode()).hexdigest()[:12]
    cached = chain.options.cache / f"filled-{name}"
    if not cached.exists():
        draft, driver = cached.with_suffix(".draft"), chain.options.driver
        shutil.rmtree(draft, ignore_errors=True)
        chain.run("keys", "init", "--data-dir", draft / "authority", program=driver)
        chain.run("bench", "fill", *arguments, "--min-block-interval", "250ms", "--authority-key", draft / "authority/node.key",
                  "--keys", *(draft / f"nodes/{node}/data" for node in NODES), program=driver)
        draft.rename(cached)
    return cached


def adopt_filled(chain: Chain, *arguments: object) -> None:
    """Puts a copy of a filled chain into the home, with a registry that has adopted it."""
    cached = filled(chain, *arguments)
    chain.home.mkdir()
    copy(cached / "nodes", chain.home / "nodes")
    chain.run("registry", "adopt", "--genesis", chain.home / "nodes/node1/data/genesis.json",
              "--authority-key", cached / "authority/node.key", "--data-dir", chain.home / "registry")
    os.sync()


def start_old(chain: Chain, blocks: int, transactions: int, **settings: str) -> None:
    adopt_filled(chain, "--blocks", blocks, "--transactions", transactions, "--accounts", 1000, "--epochs", min(EPOCHS, blocks // 2))
    chain.start(settings={"NODE_ENV": "SYNC=snapshot,ADDRESS_INDEX=false"} | settings)


def is_baseline(chain: Chain) -> bool:
    """An earlier release would need many minutes for the long chain."""
    return not filecmp.cmp(chain.program, chain.options.driver)


class Successor:
    """The node that replaces a stopped follower, from the moment at which it begins to backfill."""

    def __init__(self, chain: Chain) -> None:
        self.log = chain.home / "nodes/node5/log/node.log"
        os.kill(voters()[-1], signal.SIGTERM)
        until("a successor", lambda: (status()["nodes"].get("node5") or {}).get("runtime"))
        self.pid = status()["nodes"]["node5"]["runtime"]["pid"]
        until("its backfill to begin", lambda: self.has_logged(BEGINS), 0.005)

    def has_logged(self, message: str) -> bool:
        return message in self.log.read_text()

    def heap_mb(self) -> float:
        return int(Path(f"/proc/{self.pid}/status").read_text().split("RssAnon:")[1].split()[0]) * 1024 / 1e6


def measure(chain: Chain, name: str, blocks: int, transactions: int) -> Iterator[tuple[str, float]]:
    def has_ended() -> bool:
        heap.append(node.heap_mb())
        return node.has_logged(ENDS)

    start_old(chain, blocks, transactions)
    node, heap = Successor(chain), list[float]()
    sources = [pid for pid in voters() if pid != node.pid]
    began, own, served = time.monotonic(), cpu_seconds([node.pid]), cpu_seconds(sources)
    until("the backfill", has_ended, 0.02, BACKFILL_TIMEOUT_S)
    yield f"{name}, time, s", time.monotonic() - began
    yield f"{name}, CPU of the successor, s", cpu_seconds([node.pid]) - own
    yield f"{name}, CPU of its sources, s", cpu_seconds(sources) - served
    yield f"{name}, peak heap of the successor, MB", max(heap)
    chain.destroy()


def backfill(chain: Chain) -> Iterator[tuple[str, float]]:
    """a successor fetches empty and full blocks, and 20,000 and 200,000 of two transactions; then finality at 200 transfers/s beside a backfill"""
    short, long = (max(100, chain.scaled(blocks)) for blocks in (20_000, 200_000))
    yield from measure(chain, "Empty blocks", short, 0)
    yield from measure(chain, "Full blocks", max(20, chain.scaled(500)), FULL_BLOCK)
    yield from measure(chain, "Short chain", short, 2)
    if is_baseline(chain):
        return
    yield from measure(chain, "Long chain", long, 2)

    def p99() -> float:
        return float(chain.bench(max(1, 15 * chain.scale), "--rate", 200)["final_ms"]["p99"])

    start_old(chain, long, 2)
    alone = p99()
    node = Successor(chain)
    beside = p99()
    require(chain.scale < 1 or not node.has_logged(ENDS), "the backfill ended before the load")
    yield "200 transfers/s, finality p99, ms", alone
    yield "The same beside a backfill, ms", beside


def commands_cpu() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def megabytes(directory: Path) -> float:
    return sum(path.stat().st_size for path in directory.rglob("*.age")) / 1e6


def add_base(chain: Chain, archive: Path, password: Path) -> int:
    """Adds a base snapshot to an archive, packs the blocks up to it, and returns its height."""
    # The figures are those of a continuous backup, which a restored chain continues.
    if not archive.exists():
        with chain.archiver(archive, password):
            until("a first base", lambda: (status().get("archive") or {}).get("height"), 0.1, BACKFILL_TIMEOUT_S)
    report = chain.run("backup", archive, "--password-file", password, "--cpu-percent", 100, "--max-rate", "1g", "--keep", 8, "--json")
    return int(json.loads(report)["height"])


def write_password(chain: Chain) -> Path:
    password = chain.directory / "password"
    password.write_text("the password of a benchmark\n")
    return password


def packed_history(chain: Chain) -> tuple[float, int]:
    """Starts a stopped chain, and archives it. Returns the bytes of its history in the archive, and the number of those blocks."""
    archive, password = chain.directory / "archive", write_password(chain)
    chain.start(settings={"BACKUP_PASSWORD_FILE": str(password)})
    blocks = add_base(chain, archive, password)
    size = 1e6 * megabytes(archive / "packs")
    shutil.rmtree(archive)
    return size, blocks


def answers() -> bool:
    try:
        return height() > 0
    except (OSError, MeasurementError):
        return False


def archive_and_restore(chain: Chain, name: str, blocks: int) -> Iterator[tuple[str, float]]:
    def base() -> float:
        before = commands_cpu() + cpu_seconds(voters())
        add_base(chain, archive, password)
        return commands_cpu() + cpu_seconds(voters()) - before

    archive, password = chain.directory / f"archive-{blocks}", write_password(chain)
    start_old(chain, blocks, 2, BACKUP_PASSWORD_FILE=str(password))
    base()
    before = megabytes(archive)
    yield f"{name}, CPU of a further base, s", base()
    yield f"{name}, a further base, MB", megabytes(archive) - before
    for _ in range(5):
        base()
    require(len(list(archive.rglob("*.snapshot.age"))) == 8, "the archive does not have eight bases")
    yield f"{name}, the archive with eight bases, MB", megabytes(archive)
    if not is_baseline(chain):
        yield f"{name}, its packs, MB", megabytes(archive / "packs")
    chain.destroy()

    with ThreadPoolExecutor() as pool:
        began, cpu = time.monotonic(), commands_cpu()
        restore = pool.submit(chain.run, "restore", archive, "--password-file", password, "--old-site-is-off", "--accept-data-loss")
        until("the gateway", lambda: restore.done() or answers(), 0.05, BACKFILL_TIMEOUT_S)
        chain.nonces[SENDER] = int(call("eth_getTransactionCount", SENDER, "latest"), 16)
        transact(chain.sign([TRANSFER])[0])
        yield f"{name}, restore until the first receipt, s", time.monotonic() - began
        restore.result()
    yield f"{name}, until all history is back, s", time.monotonic() - began
    yield f"{name}, CPU until then, s", commands_cpu() - cpu + cpu_seconds(chain.pids())
    require(all(node["oldest_block"] <= 1 for node in status()["nodes"].values()), "a node lacks old blocks")
    chain.destroy()
    shutil.rmtree(archive)


def restore(chain: Chain) -> Iterator[tuple[str, float]]:
    """a base and a restore of 20,000 and 200,000 blocks of two transactions; a baseline runs only the shorter chain"""
    short, long = (max(100, chain.scaled(blocks)) for blocks in (20_000, 200_000))
    yield from archive_and_restore(chain, "Short chain", short)
    if not is_baseline(chain):
        yield from archive_and_restore(chain, "Long chain", long)
