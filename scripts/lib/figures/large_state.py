"""A chain of the default template with many accounts. Each program imports them once, and each run starts from a copy."""

import hashlib
import json
import os
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from .chain import Chain, height
from .client import MeasurementError, require, until

NODES = [f"node{number}" for number in range(1, 5)]
# What a node's first start creates besides the chain.
PRIVATE_FILES = {"expected", "incarnation", "peers.json", "pool.journal", "stopped"}
IMPORT_TIMEOUT_S = 3600


def account(number: int) -> str:
    """Returns a recipient of the workload transfer-random."""
    return f"0xfa{number:038x}"


def copy(source: Path, target: Path) -> None:
    """Merges a directory into another. Keeps holes, and the times by which a node recognises its genesis."""
    subprocess.run(["cp", "-aT", source, target], check=True)


def write_genesis(chain: Chain, draft: Path) -> None:
    """Gives new keys and more accounts to a genesis that the registry has formed, with all of its defaults."""
    chain.start()
    genesis = json.loads((chain.home / "nodes/node1/data/genesis.json").read_text())
    chain.destroy()
    init = ("keys", "init", "--json", "--data-dir")
    keys = [json.loads(chain.run(*init, draft / f"home/nodes/{node}/data", "--node-id", node)) for node in NODES]
    genesis["axolotl"]["validators"] = [{name: key[name] for name in ("node_id", "public_key", "volume_id")} for key in keys]
    genesis["axolotl"]["authorityKey"] = json.loads(chain.run(*init, draft / "authority"))["public_key"]
    with (draft / "genesis.json").open("w") as out:
        out.write('{"alloc":' + json.dumps(genesis.pop("alloc"))[:-1])
        out.writelines(f',"{account(number)}":{{"balance":"0x1"}}' for number in range(chain.options.accounts))
        out.write("}," + json.dumps(genesis)[1:])


def import_genesis(chain: Chain, draft: Path) -> None:
    """Runs one node alone, and keeps the files that are the same for every node. `up` would import on all four."""
    def is_serving() -> bool:
        require(node.poll() is None, f"the import failed: {log.read_text()}")
        with suppress(OSError, MeasurementError):
            return height() == 0
        return False

    data, shared, log = draft / "importer", draft / "shared", draft / "import.log"
    copy(draft / "home/nodes/node1/data", data)
    private = PRIVATE_FILES | {"records", *os.listdir(data)}
    command = [str(word) for word in (chain.program, "node", "--node-id", "node1", "--data-dir", data,
                                      "--genesis-file", draft / "genesis.json")]
    with log.open("w") as out, subprocess.Popen(command, env=chain.environment, stdout=out, stderr=out) as node:
        try:
            until("the import", is_serving, 0.2, IMPORT_TIMEOUT_S)
        finally:
            node.terminate()
    require(node.returncode == 0, f"the importing node did not stop cleanly: {log.read_text()}")
    (shared / "records").mkdir(0o700, parents=True)
    shared.chmod(0o700)
    for name in {"records/genesis", *os.listdir(data)} - private:
        (data / name).rename(shared / name)


def prepared_state(chain: Chain) -> Path:
    """Returns the state of this program in the cache, which is filled if necessary."""
    state = chain.options.cache / f"{hashlib.sha256(chain.program.read_bytes()).hexdigest()[:12]}-{chain.options.accounts}"
    if not state.exists():
        draft = state.with_suffix(".draft")
        shutil.rmtree(draft, ignore_errors=True)
        write_genesis(chain, draft)
        with ThreadPoolExecutor() as pool:
            adoption = pool.submit(chain.run, "registry", "adopt", "--genesis", draft / "genesis.json",
                                   "--authority-key", draft / "authority/node.key", "--data-dir", draft / "home/registry")
            import_genesis(chain, draft)
        adoption.result()
        (draft / "shared/genesis.json").rename(draft / "genesis.json")
        draft.rename(state)
    return state


def start_large(chain: Chain) -> None:
    state = prepared_state(chain)
    copy(state / "home", chain.home)
    genesis = shutil.copy2(state / "genesis.json", chain.directory)
    for data in chain.home.glob("nodes/*/data"):
        copy(state / "shared", data)
        (data / "genesis.json").hardlink_to(genesis)
    # Otherwise the copies are flushed during the load, and writes to their dirty pages are not counted.
    os.sync()
    chain.start()
