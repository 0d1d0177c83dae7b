"""Finds the variables of an inventory that look like the playbooks', but are not. Pure."""

from collections.abc import Iterable, Iterator
from difflib import get_close_matches

PREFIX = "axolotl_"


def misspelt(given: Iterable[str], known: Iterable[str]) -> Iterator[str]:
    """Yields a warning for each name in `given` that has the prefix, in any case and with dashes, and is not `known`."""
    names = sorted(known)
    for name in sorted(set(given) - set(names)):
        normal = name.lower().replace("-", "_")
        if not get_close_matches(normal.split("_")[0], [PREFIX.rstrip("_")], cutoff=0.8):
            continue
        similar = get_close_matches(normal, names, n=1, cutoff=0.8)
        yield f"The playbooks have no variable {name}, so it has no effect." + (f" Did you mean {similar[0]}?" if similar else "")
