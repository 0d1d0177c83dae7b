"""Checks of the archive: that a release continues it, and that releases verify and restore it."""

import json
import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from figures.chain import status
from figures.client import require

from .load import block_of, require_receipt
from .site import GATEWAYS, KEPT_BASES, Release, Site


@dataclass(frozen=True)
class Listing:
    """The names of an archive's objects; tools/archive/src/lib.rs has the layout."""

    bases: frozenset[str]
    packs: frozenset[str]

    @classmethod
    def of(cls, archive: Path) -> "Listing":
        bases = frozenset(path.name for path in archive.glob("bases/*.json.age"))
        packs = frozenset(path.name for path in archive.glob("packs/*/*.age"))
        return cls(bases, packs)


@dataclass(frozen=True)
class Copy:
    """The archive as one release has left it, and the receipts that it must hold."""

    path: Path
    original: Path
    writer: Release
    receipts: list[Any]

    @classmethod
    def of(cls, archive: Path, writer: Release, receipts: list[Any]) -> "Copy":
        path = archive.with_name(f"{archive.name}-with-{len(receipts)}-receipts")
        shutil.copytree(archive, path)
        return cls(path, archive, writer, receipts)


def begin_with_single_run(site: Site, release: Release, receipts: list[Any]) -> Copy:
    """Runs `backup` once into a new directory, without a password, as a schedule does."""
    directory = site.chain.directory / "scheduled"
    height = json.loads(site.administer(release, "backup", directory, "--json"))["height"]
    require(Listing.of(directory).bases, "the backup is no archive")
    return Copy.of(directory, release, [receipt for receipt in receipts if block_of(receipt) <= height])


def require_continued(archive: Path, inherited: Listing) -> None:
    """Requires a new base and a new pack, and that retention has removed the inherited bases."""
    now = Listing.of(archive)
    require(now.bases - inherited.bases, "it has no new base snapshot")
    require(now.packs - inherited.packs, "it has no new pack")
    require(not now.bases & inherited.bases, f"bases of the other release have not expired: {sorted(now.bases)}")
    require(len(now.bases) <= KEPT_BASES + 1, f"it has {len(now.bases)} bases with BACKUP_KEEP={KEPT_BASES}")


def require_archived(height: int) -> None:
    archive = status().get("archive") or {}
    require((archive.get("height") or 0) >= height, f"it does not reach block {height}: {archive}")


def verify(site: Site, copy: Copy, release: Release) -> None:
    site.run(release, "backup", "verify", copy.path, "--password-file", site.password)


def restore(site: Site, copy: Copy, release: Release) -> None:
    """Restores into the site's empty home, checks every receipt, and destroys the chain again."""
    # A restored chain writes a new timeline to its source, which the next restore would prefer.
    shutil.rmtree(copy.original)
    shutil.copytree(copy.path, copy.original)

    # The backup lacks the settings of gateways that were started by hand. These have none.
    new_site = ("--config", "/dev/null", "--nodes", 1)
    consents = ("--old-site-is-off", "--accept-data-loss")
    site.run(release, "restore", copy.original, "--password-file", site.password, *new_site, *consents)
    site.require_only(release)

    for receipt in copy.receipts:
        require_receipt(site.access, GATEWAYS[0], receipt)
    site.destroy()
