"""Locks a machine against other runs, until this run's process ends."""

import getpass
import os
import secrets
import socket
import subprocess
import sys
from pathlib import Path

# Ansible gives a role's plugins no way to share code.
sys.path.append(str(Path(__file__).parents[1] / "lib"))

from axolotl_site import Json, SiteError, hold_lock
from axolotl_site.action import Action

LOCK = "/run/axolotl-playbook.lock"
RENEWAL_SECONDS, EXPIRY_SECONDS = 10, 60


class ActionModule(Action):
    def perform(self, arguments: Json) -> Json:
        playbook = os.getppid()
        holder = f"{getpass.getuser()}@{socket.gethostname()}, process {playbook}, run {secrets.token_hex(4)}"
        uid = self._low_level_execute_command("id -u", sudoable=False)["stdout"].split()[-1]
        taken = self.module("axolotl_lease", {"path": LOCK, "holder": holder, "uid": uid, "seconds": EXPIRY_SECONDS})
        if taken.get("other"):
            raise SiteError(f"Another playbook is running on this site ({taken['other']}), and nothing was changed. Repeat this one when it has ended.")
        if not taken.get("failed"):
            line = [sys.executable, "-I", hold_lock.__file__, str(playbook), LOCK, holder, str(RENEWAL_SECONDS), *self.remote_shell()]
            quiet = subprocess.DEVNULL
            subprocess.Popen(line, stdin=quiet, stdout=quiet, stderr=quiet, start_new_session=True)
        return taken

    def remote_shell(self) -> list[str]:
        """Returns the command that runs its next argument on the machine. Over other transports, the lock merely expires."""
        connection = self._connection
        if connection.transport == "ssh":
            return list(map(os.fsdecode, connection._build_command(connection.get_option("ssh_executable"), "ssh", connection.host)))
        return ["sh", "-c"] if connection.transport == "local" else ["true"]
