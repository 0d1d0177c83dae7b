"""Edits token files, whose lines are `NAME SECRET METHODS` or a secret alone. Pure."""

import re
from collections.abc import Mapping

FILES = ("admin_token", "read_token", "node_token", "rpc_token")
# A file takes 256, and a rotation doubles them.
MAX_ROTATED = 128


def rows(text: str) -> list[list[str]]:
    """Returns the fields of each token, starting with name and secret."""
    is_one_word = len(text.split()) == 1
    lines = [text] if is_one_word else [re.split(r"(?:^|\s)#", line.lstrip("\ufeff"))[0] for line in text.splitlines()]
    found = [line.split() for line in lines if line.strip()]
    return [["default", row[0], "*"] if len(row) == 1 else row for row in found]


def replaced(text: str, successors: Mapping[str, str]) -> str:
    """Replaces secrets, and keeps names, methods and comments."""
    return re.sub(r"[^\s\ufeff]+", lambda word: successors.get(word[0], word[0]), text)


def overlapping(text: str, successors: Mapping[str, str]) -> str:
    """Follows each token by its old or new counterpart. Clients send the first, and deleting a line revokes both."""
    others = {**successors, **{new: old for old, new in successors.items()}}
    # By secret, since a file must not list one twice.
    lines = {valid: [name, valid, *methods] for name, secret, *methods in rows(text) for valid in (secret, others.get(secret, secret))}
    return "".join(f"{' '.join(line)}\n" for line in lines.values())
