"""A chain of local processes on the default ports, and the loads that `axolotl bench` puts on it."""

import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from http.client import HTTPConnection
from pathlib import Path
from statistics import mean
from typing import Any

from .client import TIMEOUT_S, MeasurementError, batch, call, require, until

GATEWAY_URL = "http://127.0.0.1:8545"
BENCH = ["bench", "--json", "--rpc"]
# The last development account. A load of ten senders is funded by the richest one alone, so their nonces do not collide.
SENDER = "0xa0ee7a142d267c1f36714e4a8f75612f20a79720"
TRANSFER = {"to": SENDER, "gas": hex(21_000)}
RECEIPT_POLL_S = 0.005
NODE1_HTTP_PORT = 8080


@dataclass(frozen=True)
class Options:
    # The program that generates load, whichever runs the chain.
    driver: Path
    scale: float
    # The size of a large state, and where such states are kept.
    accounts: int
    cache: Path


@dataclass
class Chain:
    directory: Path
    options: Options
    # The figures of this part's first sample, which is the baseline's if there is one. Empty in that run itself.
    reference: dict[str, float]
    nonces: dict[str, int] = field(default_factory=dict)
    # Saved with the sample.
    details: list[Any] = field(default_factory=list)

    @property
    def scale(self) -> float:
        return self.options.scale

    @property
    def program(self) -> Path:
        return self.directory / "axolotl"

    @property
    def home(self) -> Path:
        return self.directory / "chain"

    @property
    def environment(self) -> dict[str, str]:
        """Leaves out the caller's settings. The gateway signs for SENDER, which Python cannot."""
        return {"PATH": os.environ["PATH"], "HOME": str(self.directory), "AXOLOTL_HOME": str(self.home), "DEV_ACCOUNTS": "always"}

    def scaled(self, count: int) -> int:
        return max(1, round(count * self.scale))

    def run(self, *arguments: object, program: Path | None = None, settings: dict[str, str] | None = None, report_suffices: bool = False,
            timeout_s: float | None = None) -> str:
        command = [str(word) for word in (program or self.program, *arguments)]
        done = subprocess.run(command, cwd=self.directory, env=self.environment | (settings or {}), stdin=subprocess.DEVNULL,
                              capture_output=True, text=True, check=False, timeout=timeout_s)
        require(done.returncode == 0 or (report_suffices and done.stdout), f"axolotl {' '.join(command[1:])}: {done.stderr}{done.stdout}")
        return done.stdout

    def start(self, *arguments: object, settings: dict[str, str] | None = None, origin: int = 0,
              edit: Callable[[Any], None] | None = None, template: Any = None) -> None:
        """Continues the chain in the home, or else starts one from `template` or the program's default one."""
        if not self.home.exists():
            template = template or json.loads(self.run("genesis", "template", "--chain-id", 4242, "--dev"))
            if origin:
                template |= {"number": hex(origin), "parentHash": "0x" + "01" * 32}
                settings = {"WITHOUT": "old-history"} | (settings or {})
            if edit:
                edit(template)
            (self.directory / "template.json").write_text(json.dumps(template))
            self.nonces.clear()
            arguments += ("--genesis", "template.json")
        self.run("up", "--detach", "--silent", "--timeout", "10m", *arguments, settings=settings)
        self.wait("the validators and spares", is_settled)

    def wait(self, what: str, condition: Callable[[], object]) -> None:
        """Waits for as long as a state sync may take."""
        until(what, condition, 0.05, 2 * TIMEOUT_S * max(1, self.scale))

    def pids(self) -> list[int]:
        found = []
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if (process / "exe").readlink().is_relative_to(self.directory):
                    found.append(int(process.name))
        return found

    def pid_with(self, argument: str) -> int:
        """Returns the one process that has this argument."""
        found = [pid for pid in self.pids() if argument.encode() in Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")]
        require(len(found) == 1, f"expected one process with {argument}, found {found}")
        return found[0]

    def save_diagnostics(self) -> None:
        """Adds the registry's status and the end of each log to the details."""
        with suppress(OSError, MeasurementError):
            self.details.append(status())
        with suppress(OSError):
            logs = [path for path in self.home.rglob("*.log") if "data" not in path.relative_to(self.home).parts]
            self.details.append({str(path): path.read_text(errors="replace").splitlines()[-30:] for path in logs})

    def destroy(self) -> None:
        """Kills every process and deletes every disk. All are stopped first, so that none reacts to the end of another."""
        def is_gone() -> bool:
            pids = self.pids()
            for number in (signal.SIGSTOP, signal.SIGKILL):
                for pid in pids:
                    with suppress(ProcessLookupError):
                        os.kill(pid, number)
            killed.update(pids)
            return not any(Path(f"/proc/{pid}").exists() for pid in killed)

        killed: set[int] = set()
        until("the processes to exit", is_gone)
        shutil.rmtree(self.home, ignore_errors=True)

    def bench(self, seconds: float, *arguments: object, may_lose: bool = False) -> Any:
        """Returns the report of a load. Fails if an accepted transaction does not become final, unless the caller reports those."""
        command = (*BENCH, GATEWAY_URL, "--duration", f"{round(1000 * seconds)}ms", *arguments)
        report = json.loads(self.run(*command, program=self.options.driver, report_suffices=may_lose))
        require("finalised" in report, f"the load failed: {report}")
        self.details.append(report)
        require(report["finalised"], f"no transaction was accepted: {report['refusals']}")
        require(not report["receipts_bad"], "receipts are missing, or show a failure")
        return report

    def disk_usage(self) -> list[Any]:
        """Returns the report of each node of a stopped chain."""
        reports = [json.loads(self.run("bench", "disk", data, "--json", program=self.options.driver))
                   for data in self.home.glob("nodes/*/data")]
        self.details += reports
        return reports

    @contextmanager
    def load(self, rate: int, most_seconds: float, url: str = GATEWAY_URL) -> Iterator[None]:
        """Sends transfers in the background."""
        def has_started() -> bool:
            require(bench.poll() is None, "the load did not start")
            block = call("eth_getBlockByNumber", "latest", True)
            return int(block["number"], 16) > before and any(sent["from"] not in funders for sent in block["transactions"])

        before, funders = height(), [account.lower() for account in call("eth_accounts")]
        command = [str(self.options.driver), *BENCH, url, "--senders", "10", "--rate", str(rate), "--duration", f"{most_seconds:.0f}s"]
        with subprocess.Popen(command, env=self.environment, stdout=subprocess.DEVNULL) as bench:
            try:
                until("the load", has_started)
                yield
                require(bench.poll() is None, "the load ended before the measurement")
            finally:
                bench.kill()

    @contextmanager
    def archiver(self, archive: Path, password: Path) -> Iterator[None]:
        """Follows the chain in the background, without a limit on its CPU."""
        command = [str(word) for word in (self.program, "backup", archive, "--follow", "--password-file", password, "--cpu-percent", 100)]
        with subprocess.Popen(command, env=self.environment, stdin=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as archiver:
            try:
                yield
            finally:
                archiver.terminate()

    def sign(self, transactions: list[dict[str, str]], sender: str = SENDER) -> list[str]:
        common = {"from": sender, "maxFeePerGas": hex(10**12), "maxPriorityFeePerGas": "0x1"}
        filled = [common | fields | {"nonce": hex(nonce)} for nonce, fields in enumerate(transactions, self.nonces.setdefault(sender, 0))]
        self.nonces[sender] += len(filled)
        return [signed["raw"] for signed in batch("eth_signTransaction", filled)]


@contextmanager
def new_chain(program: Path, options: Options, reference: dict[str, float]) -> Iterator[Chain]:
    with tempfile.TemporaryDirectory() as directory:
        chain = Chain(Path(directory).resolve(), options, reference)
        # A copy shares no pages with the load generator, which would lower the PSS of one side only.
        with open(shutil.copy(program, chain.program), "rb") as copy:
            os.fsync(copy)
        try:
            yield chain
        finally:
            chain.destroy()


def get(port: int, path: str) -> str:
    with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as server:
        server.request("GET", path)
        answer = server.getresponse()
        require(answer.status == 200, f"{path} at port {port} answered {answer.status}")
        return answer.read().decode()


def status() -> Any:
    return json.loads(get(9090, "/status"))


def metric(port: int, name: str) -> float:
    """Returns the mean of a metric's series."""
    values = re.findall(rf"^axolotl_{name}(?:{{.*}})? (\S+)", get(port, "/metrics"), re.MULTILINE)
    require(values, f"port {port} has no metric {name}")
    return mean(map(float, values))


def is_settled() -> bool:
    now = status()
    spares = now.get("spares") or {"ready": 0, "target": 0}
    return not now["plan"] and len(voters()) == now["target_nodes"] and spares["ready"] >= spares["target"]


def voters() -> list[int]:
    """Returns the pids of the nodes that vote, the leader's first."""
    nodes = sorted(status()["nodes"].values(), key=lambda node: not node["is_leader"])
    return [node["runtime"]["pid"] for node in nodes if node["voting"] and node["runtime"]]


def height() -> int:
    return int(call("eth_blockNumber"), 16)


def receipt(sent: str) -> Any:
    found = until("a receipt", lambda: call("eth_getTransactionReceipt", sent), RECEIPT_POLL_S)
    require(found["status"] == "0x1", f"transaction {sent} failed")
    return found


def transact(raw: str) -> Any:
    return receipt(call("eth_sendRawTransaction", raw))


def cpu_seconds(pids: list[int]) -> float:
    # The clock of clock_getcpuclockid(3). The ticks in /proc are too coarse for an idle process.
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def pss_mb(pids: list[int]) -> dict[int, float]:
    return {pid: int(Path(f"/proc/{pid}/smaps_rollup").read_text().split("Pss:")[1].split()[0]) * 1024 / 1e6 for pid in pids}


def io_bytes(pids: list[int], counter: str) -> float:
    """Returns the mean of a counter of proc_pid_io(5)."""
    return mean(int(Path(f"/proc/{pid}/io").read_text().split(f"\n{counter}:")[1].split()[0]) for pid in pids)


def device_bytes() -> int:
    """Returns what the machine has written to its disks. `write_bytes` counts a whole large folio for one changed page."""
    return 1024 * int(Path("/proc/vmstat").read_text().split("pgpgout")[1].split()[0])


def traffic_bytes() -> int:
    return int(Path("/proc/net/dev").read_text().split("lo:")[1].split()[0])
