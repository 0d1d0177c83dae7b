"""Upgrades a loaded chain and rolls it back. scripts/check-upgrade.sh passes OLD, NEW, the rate, the kind of chain and its access."""

import filecmp
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from figures.chain import Options, new_chain, status
from figures.client import MeasurementError, require

from . import archive, open_site
from .archive import Copy, Listing
from .load import Load, block_of, height_at, require_receipt
from .site import ENDPOINTS, Access, Endpoint, Release, Site

STARTED_AT = time.monotonic()
# Each step ends with this many new receipts, so that no mix of releases passes without work.
RECEIPTS_PER_STEP = 5


def say(text: str) -> None:
    print(f"{time.monotonic() - STARTED_AT:4.0f} s  {text}", flush=True)


class Run:
    def __init__(self, site: Site, load: Load) -> None:
        self.site = site
        self.load = load
        self.nodes: set[str] = set()

    def start(self, release: Release) -> None:
        with self.step(f"Start the chain with the {release.name} program", release):
            self.site.start(release)
            self.nodes = set(status()["nodes"])
            self.load.start()

        self.await_archive(release, Listing(frozenset(), frozenset()))

    def move(self, running: Release, target: Release) -> Copy:
        """Moves every process to the target. Returns the archive as the running release left it."""
        with self.step(f"Move the nodes to the {target.name} program, one at a time", target):
            self.site.upgrade_nodes(running, target)

        if self.site.is_real:
            with self.step(f"Replace a validator under the {running.name} registry and gateways", running):
                self.site.replace_validator(running)
                self.nodes = set(status()["nodes"])

        with self.step(f"Move the registry and its archiver to the {target.name} program", target):
            left = self.stop_archiving(running)
            self.site.start_registry(target)

        for endpoint in ENDPOINTS:
            with self.step(f"Move {endpoint.name} to the {target.name} program", target):
                self.load.balancer.drain(endpoint)
                self.site.stop_endpoint(endpoint)
                self.site.start_endpoint(endpoint, target)
                self.load.balancer.restore(endpoint)

        self.site.require_only(target)
        self.await_archive(target, Listing.of(left.path))
        return left

    def switch_archive(self, running: Release, seeded: Copy) -> Copy:
        """Makes the registry continue another archive. Returns the one that it leaves."""
        with self.step(f"Make the {running.name} program continue the archive of that single run", running):
            left = self.stop_archiving(running)
            self.site.archive_name = seeded.original.name
            self.site.start_registry(running)

        self.await_archive(running, Listing.of(seeded.path))
        return left

    def finish(self, running: Release) -> Copy:
        """Ends the load and destroys the site. Returns its archive."""
        say("Stop the load")
        self.load.finish()
        self.check_receipts()

        left = self.stop_archiving(running)
        self.site.destroy()
        return left

    @contextmanager
    def step(self, title: str, release: Release) -> Iterator[None]:
        """Checks the chain after a step, with the command line of this release."""
        say(title)
        yield

        wanted = len(self.load.receipts) + RECEIPTS_PER_STEP
        self.site.wait("new receipts", lambda: require(len(self.load.receipts) >= wanted, "too few have come"))
        self.site.wait("a healthy chain", lambda: self.site.administer(release, "status", "--check", "--strict"))

        # The registry would otherwise hide a node that fails, by replacing it.
        nodes = set(status()["nodes"])
        require(nodes == self.nodes, f"the nodes {sorted(self.nodes)} have become {sorted(nodes)}")

        if self.site.is_unraised:
            oldest_release = status()["params"]["in_force"].get("oldest_release")
            require(oldest_release is None, f"oldest-release has become {oldest_release}")

        self.check_receipts()

    def check_receipts(self) -> None:
        receipts = list(self.load.receipts)
        for endpoint in ENDPOINTS:
            self.site.wait(f"{endpoint.name} to catch up", partial(require_reached, self.site.access, endpoint, receipts[-1]))
            for receipt in receipts:
                require_receipt(self.site.access, endpoint, receipt)
        self.load.check()

    def await_archive(self, release: Release, inherited: Listing) -> None:
        say(f"Wait for the {release.name} program's bases, packs and retention")
        self.site.wait("the archive", lambda: archive.require_continued(self.site.archive, inherited))

    def stop_archiving(self, running: Release) -> Copy:
        """Kills the registry once the archive holds the receipts so far, and copies the archive."""
        receipts = list(self.load.receipts)
        self.site.wait("the archive", lambda: archive.require_archived(block_of(receipts[-1])))
        self.site.kill_registry()
        return Copy.of(self.site.archive, running, receipts)


def require_reached(access: Access, endpoint: Endpoint, receipt: Any) -> None:
    height = height_at(access, endpoint)
    require(height >= block_of(receipt), f"it is at block {height} of {block_of(receipt)}")


def install(program: Path, old: Release) -> Release:
    """Copies the new program beside the old one, where the chain finds its processes."""
    directory = old.program.parent / "new"
    directory.mkdir()
    new = Release("new", Path(shutil.copy(program, directory / "axolotl")))

    # The registry tells releases apart by their bytes.
    if filecmp.cmp(old.program, new.program, shallow=False):
        with new.program.open("ab") as file:
            file.write(b"\n")
    return new


def upgrade_and_roll_back(site: Site, load: Load, old: Release, new: Release) -> None:
    for release in (old, new):
        say(f"The {release.name} program is {site.run(release, '--version').strip()}")

    if site.access is Access.PUBLIC and open_site.is_open_by_default(site.chain, old) and not open_site.is_open_by_default(site.chain, new):
        say("The new program refuses to upgrade an open site, until it is declared public")
        open_site.require_choice(site.chain, old, new)

    run = Run(site, load)
    run.start(old)
    run.move(old, new)
    say("The new program begins another archive with a single run")
    seeded = archive.begin_with_single_run(site, new, list(load.receipts))

    # The rollback takes the same order, so that each process also meets the opposite mix.
    before_rollback = run.move(new, old)
    after_rollback = run.switch_archive(old, seeded)
    continued = run.finish(old)

    for copy, restorers in [(before_rollback, [old]), (after_rollback, [old, new]), (seeded, [old]), (continued, [old])]:
        subject = f"`{copy.original.name}` as the {copy.writer.name} program has left it"
        for release in (old, new):
            say(f"The {release.name} program verifies {subject}")
            archive.verify(site, copy, release)

        for release in restorers:
            say(f"The {release.name} program restores {subject}, with {len(copy.receipts)} receipts")
            archive.restore(site, copy, release)

    uses = ", ".join(f"{count} at {endpoint.name}" for endpoint, count in load.balancer.uses.items())
    say(f"Passed: {len(load.receipts)} transfers, the slowest in {load.longest_wait_s:.1f} s; requests: {uses}")


def main() -> None:
    old_program, new_program, rate, kind, access = sys.argv[1:]
    load = Load(int(rate), Access(access))

    options = Options(driver=Path(new_program), scale=1, accounts=0, cache=Path())
    with new_chain(Path(old_program), options, {}) as chain:
        site = Site(chain, load.check, is_unraised=kind == "unraised", access=Access(access))
        old = Release("old", chain.program)
        try:
            upgrade_and_roll_back(site, load, old, install(Path(new_program), old))
        except (MeasurementError, OSError, subprocess.TimeoutExpired) as error:
            sys.exit(f"{site.diagnostics()}\n\nFAILED: {error}")
        finally:
            site.destroy()


main()
