"""What an owner publishes and signs, on the operator's computer. Only signatures go to the machines (decision 86)."""

import json
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from . import Json, SiteError, certificates
from .offline import Key


def introduction(name: str, key: str, validator: str) -> str:
    """Returns the argument of `axolotl genesis template` that gives this owner a seat."""
    return f"--owner {name},{key},{validator}\n"


def named_in(template: str) -> list[Json]:
    """Returns a template's owners. The program reports a malformed one, and most large ones need not be parsed."""
    try:
        return list(json.loads(template)["axolotl"]["owners"]) if '"owners"' in template else []
    except (KeyError, TypeError, ValueError):
        return []


def check_template(template: str, own: str) -> None:
    """Raises SiteError if the registry would wait for ever. `own` is the site's introduction, or empty if it has no owner."""
    owners = named_in(template)
    if owners and not own:
        raise SiteError("axolotl_genesis: the template names owners, so set axolotl_owner and axolotl_owner_key (docs/consortium.md).")
    if own and own not in [introduction(one.get("name", ""), one.get("key", ""), ",".join(one.get("validators", []))) for one in owners]:
        raise SiteError(f"axolotl_genesis: the template must be written with this site's owner.txt: {own.strip()}")


def check_registry_ca(text: str) -> None:
    if "PRIVATE KEY" in text or not certificates.parse(text):
        raise SiteError("axolotl_registry_ca: expected the founder's registry-ca.pem, with a certificate and no key.")


def appointed_key(appointment: str) -> str:
    """Returns the public key that an appointment names. The program checks its approvals."""
    try:
        return str(json.loads(appointment)["key"])
    except (KeyError, TypeError, ValueError):
        raise SiteError("axolotl_appointment: expected the file that `axolotl owner appoint` wrote.") from None


def program(arguments: Sequence[str], subject: str) -> str:
    if not shutil.which("axolotl"):
        raise SiteError("Signing with axolotl_owner_key needs the program `axolotl` on this computer's PATH.")
    done = subprocess.run(["axolotl", *arguments], stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    if done.returncode:
        raise SiteError(f"{subject}: {done.stderr.strip()}")
    return done.stdout


def genesis_hash(genesis: Path) -> str:
    found: str = json.loads(program(["genesis", "check", "--json", str(genesis)], "The genesis is invalid"))["genesis_hash"]
    if not found:
        raise SiteError(f"{genesis} is a template. A member needs the chain's genesis, which is in the founder's site directory.")
    return found


def sign(key: Key, genesis: Path, decision: Sequence[str]) -> str:
    """Returns an endorsement or a revocation, for `axolotl owner submit`."""
    with TemporaryDirectory() as directory:
        out = Path(directory, "decision.json")
        program(["owner", *decision, *key.flags, "--genesis", str(genesis), "--out", str(out)], f"{key.path} did not sign")
        return out.read_text()
