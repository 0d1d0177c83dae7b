"""The processes of a chain, each of which can be restarted with another release.

As under systemd, the registry starts the nodes and the archiver, and nothing else. `axolotl up`
would restart registry and gateway together.
"""

import filecmp
import json
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path

from figures.chain import SENDER, Chain, get, is_settled, status
from figures.client import MeasurementError, require

# Only catches a hang: a step takes seconds.
STEP_TIMEOUT_S = 180
POLL_INTERVAL_S = 0.25
LOG_TAIL_LINES = 12

# A base snapshot every few seconds makes a short run see retention.
BASE_INTERVAL = "10s"
KEPT_BASES = 2

VALIDATORS = ("node1", "node2", "node3", "node4")

TEMPLATE = "template.json"
TOKEN = "token-of-a-throwaway-chain"
# A service takes a call that has passed a load balancer for one of another machine, although all run on this one.
FORWARDED = b"x-forwarded-for: 192.0.2.1\r\n"


class Access(StrEnum):
    DEVELOPMENT = "development"
    TOKENS = "tokens"
    PUBLIC = "public"

    @property
    def headers(self) -> bytes:
        """What a client adds to its calls."""
        credential = f"authorization: Bearer {TOKEN}\r\n".encode() if self is Access.TOKENS else b""
        return b"" if self is Access.DEVELOPMENT else FORWARDED + credential


@dataclass(frozen=True)
class Release:
    name: str
    program: Path


@dataclass(frozen=True)
class Endpoint:
    """A gateway or follower."""

    name: str
    rpc_port: int
    probe_port: int


GATEWAYS = (Endpoint("gateway1", 8545, 8545), Endpoint("gateway2", 18545, 18545))
FOLLOWER = Endpoint("follower", 18000, 18001)
ENDPOINTS = (*GATEWAYS, FOLLOWER)


@dataclass
class Site:
    chain: Chain
    # Raises if something has failed in the background, so that no wait outlasts a failure.
    check_background: Callable[[], None]
    is_unraised: bool
    access: Access
    services: dict[str, subprocess.Popen[bytes]] = field(default_factory=dict)
    # The next registry's BACKUP_URL, in the chain's directory.
    archive_name: str = "archive"

    @property
    def archive(self) -> Path:
        return self.chain.directory / self.archive_name

    @property
    def password(self) -> Path:
        return self.chain.directory / "backup.pass"

    @property
    def token_file(self) -> Path:
        return self.chain.directory / "token"

    @property
    def is_real(self) -> bool:
        return self.access is not Access.DEVELOPMENT

    def access_settings(self, *token_settings: str) -> dict[str, str]:
        """`token_settings` are those that a role needs besides RPC_TOKEN_FILE."""
        if self.access is Access.TOKENS:
            return dict.fromkeys(("RPC_TOKEN_FILE", *token_settings), str(self.token_file))
        return {"WITHOUT": "tokens"} if self.access is Access.PUBLIC else {}

    def run(self, release: Release, *arguments: object) -> str:
        return self.chain.run(*arguments, program=release.program, settings=self.access_settings(), timeout_s=STEP_TIMEOUT_S)

    def administer(self, release: Release, *arguments: object) -> str:
        return self.run(release, *arguments, "--data-dir", self.chain.home / "registry")

    def wait(self, what: str, check: Callable[[], object]) -> None:
        """Repeats a check until it stops raising. A service that has exited ends the wait."""
        deadline = time.monotonic() + STEP_TIMEOUT_S
        while True:
            self.check_background()
            for name, process in self.services.items():
                require(process.poll() is None, f"{name} exited with {process.returncode}")

            try:
                check()
                return
            except (MeasurementError, OSError) as error:
                require(time.monotonic() < deadline, f"waited {STEP_TIMEOUT_S} s for {what}: {error}")
            time.sleep(POLL_INTERVAL_S)

    def start(self, release: Release) -> None:
        self.chain.home.mkdir()
        self.password.touch(0o600)
        self.password.write_text("the password of a throwaway archive\n")
        self.token_file.touch(0o600)
        self.token_file.write_text(TOKEN)
        if self.is_unraised:
            self._found_unraised(release)
        elif self.is_real:
            self.run(release, "genesis", "template", "--chain-id=4242", f"--fund={SENDER}=1000000ether", f"--out={TEMPLATE}")

        self.start_registry(release)
        self.wait("the validators", lambda: require(is_settled(), "some do not vote"))
        for endpoint in ENDPOINTS:
            self.start_endpoint(endpoint, release)

    def start_registry(self, release: Release) -> None:
        settings = {
            "RUNTIME": "process",
            "DATA_DIR": str(self.chain.home / "registry"),
            "NODES_DIR": str(self.chain.home / "nodes"),
            "BACKUP_URL": str(self.archive),
            "BACKUP_PASSWORD_FILE": str(self.password),
            "BACKUP_EVERY": BASE_INTERVAL,
            "BACKUP_KEEP": str(KEPT_BASES),
            **self.access_settings(),
        }
        if self.is_real and not self.is_unraised:
            settings["GENESIS_TEMPLATE_FILE"] = TEMPLATE
        if self.is_real or self.is_unraised:
            # This is no development chain, so its nodes serve no follower by default.
            settings["NODE_ENV"] = "SERVE_FOLLOWERS=true"

        self._spawn("registry", release, ["registry", "serve"], settings)
        self.wait("the registry", status)

    def kill_registry(self) -> None:
        """Kills only its main process, as docs/upgrades.md says. The archiver must end by itself."""
        require(self._archivers(), "the registry runs no archiver")

        registry = self.services.pop("registry")
        registry.kill()
        registry.wait()
        self.wait("the archiver to exit", lambda: require(not self._archivers(), "it outlives its registry"))

    def start_endpoint(self, endpoint: Endpoint, release: Release) -> None:
        arguments = ["--data-dir", str(self.chain.home / endpoint.name / "data")]
        if endpoint == FOLLOWER:
            upstreams = ",".join(f"http://127.0.0.1:{gateway.rpc_port}" for gateway in GATEWAYS)
            arguments = ["node", *arguments, "--follow", upstreams, "--genesis-hash", status()["genesis_hash"]]
            arguments += ["--rpc-port", str(endpoint.rpc_port), "--http-port", str(endpoint.probe_port)]
            settings = self.access_settings("FOLLOW_TOKEN_FILE")
        else:
            arguments = ["gateway", *arguments, "--port", str(endpoint.rpc_port)]
            settings = self.access_settings("GATEWAY_TOKEN_FILE")

        (self.chain.home / endpoint.name).mkdir(exist_ok=True)
        self._spawn(endpoint.name, release, arguments, settings)
        self.wait(f"{endpoint.name} to be ready", lambda: get(endpoint.probe_port, "/readyz"))

    def stop_endpoint(self, endpoint: Endpoint) -> None:
        process = self.services.pop(endpoint.name)
        process.terminate()
        code = process.wait(STEP_TIMEOUT_S)
        require(code == 0, f"{endpoint.name} exited with {code} after SIGTERM")

    def upgrade_nodes(self, running: Release, target: Release) -> None:
        self.administer(running if self.is_real else target, "upgrade", target.program)

    def replace_validator(self, release: Release) -> None:
        label = min(voting_nodes())
        self.administer(release, "nodes", "drain", "--yes", label)
        self.wait("its replacement", lambda: require(is_settled() and label not in voting_nodes(), f"{label} is not replaced"))

    def require_only(self, release: Release) -> None:
        """Without this check, a step that changed nothing would pass."""
        for pid in self.chain.pids():
            with suppress(FileNotFoundError):
                program = Path(f"/proc/{pid}/exe").readlink()
                is_release = filecmp.cmp(program, release.program, shallow=False)
                require(is_release, f"`{command_line(pid)}` does not run the {release.name} program")

    def destroy(self) -> None:
        """Kills every process and deletes every disk. The archive stays."""
        while self.services:
            _, process = self.services.popitem()
            process.kill()
            process.wait()
        self.chain.destroy()

    def diagnostics(self) -> str:
        """Returns the registry's conditions, and the end of each log."""
        lines = []
        with suppress(OSError, MeasurementError):
            lines += ["== the registry's conditions", json.dumps(status().get("conditions"))]

        for log in sorted(self.chain.home.rglob("*.log")):
            name = log.relative_to(self.chain.home)
            if "data" not in name.parts:
                lines += [f"== {name}", *log.read_text(errors="replace").splitlines()[-LOG_TAIL_LINES:]]
        return "\n".join(lines)

    def _found_unraised(self, release: Release) -> None:
        """No program founds such a chain, so the registry adopts a finished genesis, and starts the nodes that have its keys."""
        key_file, genesis_file = self.chain.directory / "authority.key", self.chain.directory / "genesis.json"
        authority = json.loads(self.run(release, "authority", "new-key", key_file, "--json"))
        flags = ["--chain-id=4242", "--dev", f"--authority-key={authority['public_key']}"]
        for label in VALIDATORS:
            directory = self.chain.home / "nodes" / label
            directory.mkdir(parents=True)
            keys = json.loads(self.run(release, "keys", "init", "--node-id", label, "--data-dir", directory / "data", "--json"))
            flags.append(f"--validator={label},{keys['public_key']},{keys['volume_id']}")

        genesis = json.loads(self.run(release, "genesis", "make", *flags))
        del genesis["axolotl"]["oldestRelease"], genesis["axolotl"]["compactStorage"]
        disks = [self.chain.home / "nodes" / label / "data" for label in VALIDATORS]
        # An adopted registry starts only the nodes whose disks belong to a chain.
        for file in (genesis_file, *(disk / "genesis.json" for disk in disks)):
            file.write_text(json.dumps(genesis))
        self.administer(release, "registry", "adopt", "--genesis", genesis_file, "--authority-key", key_file)

    def _spawn(self, name: str, release: Release, arguments: list[str], settings: dict[str, str]) -> None:
        with (self.chain.home / f"{name}.log").open("a") as log:
            self.services[name] = subprocess.Popen(
                [release.program, *arguments],
                cwd=self.chain.directory,
                env=self.chain.environment | settings,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def _archivers(self) -> list[int]:
        return [pid for pid in self.chain.pids() if " backup " in command_line(pid)]


def voting_nodes() -> set[str]:
    return {label for label, node in status()["nodes"].items() if node["voting"]}


def command_line(pid: int) -> str:
    return Path(f"/proc/{pid}/cmdline").read_text().replace("\0", " ").strip()
