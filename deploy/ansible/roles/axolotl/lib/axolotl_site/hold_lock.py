"""Renews a machine's lock while the playbook's process lives, and frees it when that ends, however it ends.

Usage: hold_lock.py PID FILE HOLDER SECONDS COMMAND...

COMMAND runs its next argument in a shell on the machine. This is a process of its own, because Ansible has no hook that runs during
a long task, or after a failed play.
"""

import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Sequence

POLL_SECONDS = 0.2
TAKEN = 3


def is_alive(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except OSError:
        return False
    return True


def hold(pid: int, path: str, holder: str, interval: float, shell: Sequence[str]) -> None:
    file = shlex.quote(path)

    def if_ours(script: str) -> int:
        line = f"if grep -qsxF {shlex.quote(holder)} {file}; then {script}; elif test -s {file}; then exit {TAKEN}; fi"
        try:
            return subprocess.run([*shell, f"sh -c {shlex.quote(line)}"], timeout=3 * interval, check=False).returncode
        except subprocess.TimeoutExpired:
            return 1

    due = time.monotonic() + interval
    while is_alive(pid):
        if time.monotonic() >= due:
            due = time.monotonic() + interval
            if if_ours(f"touch {file}") == TAKEN:
                # This computer slept or was cut off, and another run has started since.
                os.kill(pid, signal.SIGTERM)
                return
        time.sleep(POLL_SECONDS)
    if_ours(f": >{file}")


if __name__ == "__main__":
    hold(int(sys.argv[1]), sys.argv[2], sys.argv[3], float(sys.argv[4]), sys.argv[5:])
