"""Signs with the offline keys, through the program on the operator's computer. Only signatures go to the machines."""

import json
import shutil
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from cryptography.hazmat.primitives.asymmetric.ed25519 import (  # type: ignore[import-not-found]
    Ed25519PrivateKey,
)
from cryptography.hazmat.primitives.serialization import (  # type: ignore[import-not-found]
    Encoding,
    PublicFormat,
)

from . import Json, SiteError
from .directory import decoded


def public_key(seed: str) -> str:
    key = Ed25519PrivateKey.from_private_bytes(bytes.fromhex(seed.strip().removeprefix("0x"))).public_key()
    return f"0x{key.public_bytes(Encoding.Raw, PublicFormat.Raw).hex()}"


def registry_ca(seed: str) -> str:
    """Returns the CA that a registry with this authority key has."""
    line = ["axolotl", "authority", "ca", "--key", "/dev/stdin"]
    done = subprocess.run(line, input=seed, capture_output=True, text=True, check=False)
    if done.returncode:
        raise SiteError(f"`axolotl authority ca` failed; this computer needs release 0.7 or later: {done.stderr.strip()}")
    return done.stdout


@dataclass
class Key:
    """One entry of `axolotl_offline_keys`, or `axolotl_owner_key`."""

    path: Path
    public: str
    flags: list[str]

    @classmethod
    def open(cls, entry: str | Json, base: Path, decrypted: Callable[[Path], Path], variable: str = "axolotl_offline_keys") -> "Key":
        if not isinstance(entry, str):
            path = base / Path(entry.get("command", "")).expanduser()
            if "public_key" not in entry or not shutil.which(path):
                raise SiteError(f"{variable}: {dict(entry)} needs an executable `command` and its `public_key`.")
            # YAML reads an unquoted key as a number.
            given = entry["public_key"]
            public = f"0x{given:064x}" if isinstance(given, int) else f"0x{given.lower().removeprefix('0x')}"
            return cls(path, public, ["--key-command", str(path), "--public-key", public])
        path = base / Path(entry).expanduser()
        if not path.is_file():
            raise SiteError(f"{variable}: {path} does not exist.")
        plain = decrypted(path)
        try:
            return cls(path, public_key(decoded(plain.read_bytes())), ["--key", str(plain)])
        except ValueError:
            raise SiteError(
                f"{variable}: {path} is no key, or needs a password. Protect it with Ansible Vault, or sign through a command."
            ) from None


def majority(keys: Sequence[Key], offline: Json) -> list[Key]:
    """Returns as many of the chain's keys as a decision needs."""
    usable = list({key.public: key for key in keys if key.public in offline["keys"]}.values())
    if len(usable) < offline["threshold"]:
        raise SiteError(f"This run needs {offline['threshold']} of the chain's offline keys, and axolotl_offline_keys names {len(usable)}.")
    if not shutil.which("axolotl"):
        raise SiteError("Signing with the offline keys needs the program `axolotl` on this computer's PATH.")
    return usable[: offline["threshold"]]


def sign(keys: Sequence[Key], command: Sequence[str], document: str = "", genesis: bytes = b"") -> str:
    """Has each key add its approval to a document, by a command of `axolotl authority`."""
    with TemporaryDirectory() as directory:
        file, genesis_file = Path(directory, "decision.json"), Path(directory, "genesis.json")
        if document:
            file.write_text(document)
        genesis_file.write_bytes(genesis)
        for key in keys:
            chain = ["--genesis", str(genesis_file), "--records", f"{key.path}.records"] if genesis else []
            line = ["axolotl", "authority", *command, "--file", str(file), *key.flags, *chain]
            done = subprocess.run(line, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
            if done.returncode:
                raise SiteError(f"{key.path} did not sign: {done.stderr.strip()}")
        return file.read_text()


def is_own_move(review: Json, site: Json) -> bool:
    """Whether a record only moves seats among the site's nodes, or towards the wanted number. A thief's records must keep waiting."""
    old, new = review["predecessor"], review["signed"]["record"]
    before, after = ({member["public_key"] for member in record["members"]} for record in (old, new))
    fewest, most = sorted([len(before), site["validators"]])
    return (
        site["genesis_hash"] == review["genesis_hash"]
        and new["kind"] == "planned"
        and new.get("ownership") == old.get("ownership")
        and after - before <= set(site["nodes"])
        and fewest <= len(after) <= most
    )


def approve(keys: Sequence[Key], change: Json) -> str:
    """The program checks that the record's hash is that of the content which `is_own_move` has seen."""
    command = ["approve", str(change["epoch"]), "--record", change["record"]]
    return sign(majority(keys, change["review"]["offline_keys"]), command, json.dumps([change]))
