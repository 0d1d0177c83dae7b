#!/usr/bin/python
"""Takes a machine's lock for one run. The file names its holder, is empty when free, and expires unless the holder touches it."""

import fcntl
import os
import time
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule  # type: ignore[import-not-found]

POLL_SECONDS = 0.2
ARGUMENTS = {
    "path": {"required": True},
    "holder": {"required": True},
    # The SSH user, who renews the lock without sudo.
    "uid": {"type": "int", "required": True},
    "seconds": {"type": "float", "required": True},
}


def take(path: Path, holder: str, uid: int, seconds: float) -> str:
    """Returns the other holder if that renews the lock, and otherwise waits for it to end."""
    first_seen = None
    while True:
        with open(os.open(path, os.O_RDWR | os.O_CREAT, 0o600), "r+") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            other, touched = file.read().strip(), os.fstat(file.fileno()).st_mtime
            if not other or abs(time.time() - touched) > seconds:
                file.seek(0)
                file.truncate()
                file.write(f"{holder}\n")
                os.fchown(file.fileno(), uid, -1)
                return ""
        if first_seen not in (None, touched):
            return other
        first_seen = touched
        time.sleep(POLL_SECONDS)


if __name__ == "__main__":
    module = AnsibleModule(argument_spec=ARGUMENTS)
    given = module.params
    module.exit_json(other=take(Path(given["path"]), given["holder"], given["uid"], given["seconds"]))
