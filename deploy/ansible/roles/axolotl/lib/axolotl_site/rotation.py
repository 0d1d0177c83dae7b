"""Moves the site directory through the stages of a rotation. Each step can be repeated, and takes effect with its write of site.json.

| stage | the machines get |
|---|---|
| archive | the new archive and its password, and no other new secret |
| authority | the registry's next CA, then the appointed authority key |
| trust | the new CA and tokens beside the old ones, and new node keys |
| use | certificates of the new CA, except on gateways; they send the new tokens |
| overlap | nothing: clients change over, until the second run |
| end | only the new CA and tokens, and a new join token |

A site without a registry starts at `trust`.
"""

from collections.abc import Sequence
from dataclasses import astuple
from itertools import count

from . import Json, SiteError, tokens
from .certificates import Ca
from .directory import Directory, archive_url, new_secret

STAGES = ("archive", "authority", "trust", "use", "overlap", "end", "done")


def note(site: Directory, number: int, stage: str, news: Json) -> None:
    # The step lets a machine tell that the operator's directory is an old copy.
    progress = {"number": number, "stage": stage, "step": number * len(STAGES) + STAGES.index(stage)}
    site.save_record({**site.record, **news, "rotation": progress})
    if site.backup_password:
        site.save("backup.pass", site.backup_password)
    site.save("ca.pem", site.all_cas, 0o644)


def keep_password(site: Directory, password: str) -> str:
    """Returns the file in which it is saved. No other password is overwritten, even if site.json has forgotten its archive."""
    name = next(name for name in map("backup.{}.pass".format, count()) if site.text(name) in ("", password))
    site.save(name, password)
    return name


def begin(site: Directory, backup_url: str, nodes: Sequence[str]) -> None:
    """Creates and saves all new secrets, before any is used."""
    number = site.record.get("rotation", {}).get("number", 0) + 1
    rows = {name: tokens.rows(site.text(name)) for name in tokens.FILES}
    for name, found in rows.items():
        if len(found) > tokens.MAX_ROTATED:
            raise SiteError(f"{site.path / name} has {len(found)} tokens, and a rotation takes {tokens.MAX_ROTATED} at most.")
    secrets = {
        "number": number,
        "tokens": {row[1]: new_secret() for found in rows.values() for row in found},
        "old_ca": astuple(site.ca()),
        "new_ca": astuple(Ca.generate()),
        "authority_key": new_secret(),
        "old_nodes": list(nodes),
    }
    site.save_document("rotation.json", secrets)
    if site.record.get("kind", "site") != "site":
        note(site, number, "trust", {})
        return

    archives = site.record.get("archives", [])
    if not site.is_rotated(backup_url):
        archives.append({"url": backup_url, "password_file": keep_password(site, site.backup_password)})
    archives.append({"number": number, "url": archive_url(backup_url, number), "password_file": keep_password(site, f"{new_secret()}\n")})
    note(site, number, STAGES[0], {"archives": archives, "removed": []})


def advance(site: Directory) -> None:
    """Enters the next stage. Every machine must have completed the current one."""
    secrets, stage = site.rotation, STAGES[STAGES.index(site.stage) + 1]
    if stage == "use":
        for name, text in zip(("site-ca.pem", "site-ca.key"), secrets["new_ca"]):
            site.save(name, text)
    # Again at the end, in case an edit has brought an old secret back.
    if stage in ("use", "end"):
        for name in filter(site.has, tokens.FILES):
            site.save(name, tokens.replaced(site.text(name), secrets["tokens"]))
    if stage == "end":
        site.save_document("rotation.json", {**secrets, "old_join_token": site.text("join_token")})
    note(site, secrets["number"], stage, {})
    if stage == "done":
        (site.path / "rotation.json").unlink()
