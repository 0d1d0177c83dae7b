"""Chains with a history, which `axolotl bench fill` makes once for the cache, and what a successor pays to fetch that history."""

import hashlib
import os
import shutil
import signal
import time
from collections.abc import Iterator
from pathlib import Path

from .chain import Chain, cpu_seconds, status, voters
from .client import require, until
from .large_state import NODES, copy

BEGINS, ENDS = "backfilling older blocks", "backfill of older blocks complete"
BACKFILL_TIMEOUT_S = 1800
# A block of the default template holds 971 transfers.
FULL_BLOCK = 971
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


def start_old(chain: Chain, blocks: int, transactions: int) -> None:
    adopt_filled(chain, "--blocks", blocks, "--transactions", transactions, "--accounts", 1000, "--epochs", min(EPOCHS, blocks // 2))
    chain.start(settings={"NODE_ENV": "SYNC=snapshot,ADDRESS_INDEX=false"})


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
    """a successor fetches 20,000 and 200,000 empty blocks and 500 full ones; then finality at 200 transfers/s beside a backfill"""
    short, long = (max(100, chain.scaled(blocks)) for blocks in (20_000, 200_000))
    yield from measure(chain, "Short chain", short, 0)
    yield from measure(chain, "Long chain", long, 0)
    yield from measure(chain, "Full blocks", max(20, chain.scaled(500)), FULL_BLOCK)

    def p99() -> float:
        return float(chain.bench(max(1, 15 * chain.scale), "--rate", 200)["final_ms"]["p99"])

    start_old(chain, long, 2)
    alone = p99()
    node = Successor(chain)
    beside = p99()
    require(chain.scale < 1 or not node.has_logged(ENDS), "the backfill ended before the load")
    yield "200 transfers/s, finality p99, ms", alone
    yield "The same beside a backfill, ms", beside
