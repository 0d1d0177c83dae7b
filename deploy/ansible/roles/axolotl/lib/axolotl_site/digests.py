"""The digests in site.json, by which a run tells that its copy of a secret is out of date. Pure, except for new salts.

They are salted and slow, because site.json goes into Git and people choose some of the tokens.
"""

import hashlib
import secrets
from collections.abc import Mapping

from . import Json

# scrypt's N: about 50 ms and 16 MB.
COST = 2**14


def digest(text: str, cost: int, salt: str) -> str:
    """Ignores line ends and indentation, which editors change."""
    hashed = hashlib.scrypt(" ".join(text.split()).encode(), salt=salt.encode(), n=cost, r=8, p=1, dklen=32)
    return f"scrypt:{cost}:{salt}:{hashed.hex()}"


def matches(text: str, recorded: str) -> bool:
    _, cost, salt, _ = recorded.split(":")
    return digest(text, int(cost), salt) == recorded


def newest(*records: Json) -> Json:
    """Returns the digests with the highest revision; of equal ones, the first."""
    found: list[Json] = [record.get("digests", {}) for record in records]
    return max(found, key=lambda digests: digests.get("revision", 0))


def outdated(recorded: Json, contents: Mapping[str, str], held: Mapping[str, str]) -> list[str]:
    """Returns the files that are neither the recorded version nor an edit of it. `held` has the last version that each is known to have had."""
    files = recorded.get("files", {})
    return [name for name, text in contents.items() if name in files and held.get(name) != files[name] and not matches(text, files[name])]


def updated(recorded: Json, contents: Mapping[str, str]) -> Json:
    files = recorded.get("files", {})
    changed = {
        name: digest(text, COST, secrets.token_hex(16)) for name, text in contents.items() if name not in files or not matches(text, files[name])
    }
    return {"revision": recorded.get("revision", 0) + bool(changed), "files": files | changed}
