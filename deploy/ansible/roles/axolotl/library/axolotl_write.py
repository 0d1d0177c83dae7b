#!/usr/bin/python
"""Writes many files in one step, each atomically and durably. Ansible's `copy` does not sync, so a power cut can leave its file empty."""

import grp
import os
import pwd
import shutil
import stat
from base64 import b64decode
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ansible.module_utils.basic import AnsibleModule  # type: ignore[import-not-found]

Entry = Mapping[str, str]

FILE = {
    "path": {"required": True},
    "text": {"default": ""},
    "base64": {"no_log": True},
    "owner": {"default": "root"},
    "mode": {"default": "0644"},
    # The role whose user must be able to start with these settings.
    "settings_of": {},
}
DIRECTORY = {"path": {"required": True}, "group": {"default": "root"}, "mode": {"default": "0755"}}
ARGUMENTS = {
    "files": {"type": "list", "elements": "dict", "options": FILE, "default": []},
    "directories": {"type": "list", "elements": "dict", "options": DIRECTORY, "default": []},
    # "stopped" names units that must not run while files change.
    **{name: {"type": "list", "elements": "str", "default": []} for name in ("users", "absent", "stopped")},
}


def content(file: Entry) -> bytes:
    return b64decode(file["base64"]) if file["base64"] else file["text"].encode()


def access(entry: Entry) -> tuple[int, int, int]:
    return pwd.getpwnam(entry.get("owner", "root")).pw_uid, grp.getgrnam(entry.get("group", "root")).gr_gid, int(entry["mode"], 8)


def is_current(entry: Entry) -> bool:
    path = Path(entry["path"])
    if not path.exists():
        return False
    found = path.stat()
    has_access = (found.st_uid, found.st_gid, stat.S_IMODE(found.st_mode)) == access(entry)
    return has_access and (path.is_dir() or path.read_bytes() == content(entry))


def grant(target: Path | int, entry: Entry) -> None:
    user, group, mode = access(entry)
    os.chown(target, user, group)
    os.chmod(target, mode)


def check_settings(module: Any, file: Entry, path: Path) -> None:
    line = ["runuser", "-u", file["owner"], "--", "axolotl", "config", "check", "--role", file["settings_of"], "--config", str(path)]
    module.run_command(line, check_rc=True, cwd="/")


def write(module: Any, file: Entry) -> None:
    path = Path(file["path"])
    staged = path.with_name(f".new.{path.name}")
    path.parent.mkdir(exist_ok=True)
    staged.unlink(missing_ok=True)
    try:
        with open(os.open(staged, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as output:
            output.write(content(file))
            output.flush()
            grant(output.fileno(), file)
            os.fsync(output.fileno())
        if file["settings_of"]:
            check_settings(module, file, staged)
        staged.replace(path)
    finally:
        staged.unlink(missing_ok=True)


def write_all(module: Any) -> list[str]:
    """Returns the paths that it has changed."""
    due = [file["path"] for file in module.params["files"] if not is_current(file)]
    running = [unit for unit in module.params["stopped"] if due and module.run_command(["systemctl", "is-active", unit])[0] == 0]
    for unit in running:
        module.run_command(["systemctl", "stop", unit], check_rc=True)
    for file in module.params["files"]:
        if file["path"] in due:
            write(module, file)
        elif file["settings_of"]:
            # The files that they name may have changed.
            check_settings(module, file, file["path"])
    if any(path.startswith("/etc/systemd/") for path in due):
        module.run_command(["systemctl", "daemon-reload"], check_rc=True)
    for unit in running:
        module.run_command(["systemctl", "start", unit], check_rc=True)
    return due


def main() -> None:
    module = AnsibleModule(argument_spec=ARGUMENTS)
    os.umask(0o022)
    for user in set(module.params["users"]) - {known.pw_name for known in pwd.getpwall()}:
        module.run_command(["adduser", "--system", "--group", "--no-create-home", "--home", "/nonexistent", user], check_rc=True)
    changed = []
    for directory in module.params["directories"]:
        if not is_current(directory):
            Path(directory["path"]).mkdir(exist_ok=True)
            grant(Path(directory["path"]), directory)
            changed.append(directory["path"])
    changed += write_all(module)
    for path in filter(os.path.lexists, module.params["absent"]):
        (shutil.rmtree if os.path.isdir(path) else os.unlink)(path)
        changed.append(path)
    if changed:
        # This also covers what earlier tasks wrote there, such as the links of enabled units.
        module.run_command(["sync", "--file-system", *{os.path.dirname(path) for path in changed}], check_rc=True)
    module.exit_json(changed=bool(changed), paths=changed)


if __name__ == "__main__":
    main()
