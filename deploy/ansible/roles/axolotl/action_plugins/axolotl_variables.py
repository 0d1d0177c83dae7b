"""Warns of each misspelt variable in the inventory. It needs no connection."""

import sys
from pathlib import Path
from typing import Any

from ansible.plugins.action import ActionBase  # type: ignore[import-not-found]

ROLE = Path(__file__).parents[1]
# Ansible gives a role's plugins no way to share code.
sys.path.append(str(ROLE / "lib"))

from axolotl_site import Json
from axolotl_site.variables import misspelt

# These have no default, because they differ from machine to machine or are set by a playbook.
WITHOUT_DEFAULT = ("axolotl_address", "axolotl_public_address", "axolotl_action", "axolotl_retiring", "axolotl_expects_member")


class ActionModule(ActionBase):  # type: ignore[misc]
    def run(self, tmp: None = None, task_vars: Any = None) -> Json:
        super().run(tmp, task_vars)
        known = [*self._loader.load_from_file(str(ROLE / "defaults/main.yml")), *WITHOUT_DEFAULT]
        # Unlike a task's variables, `hostvars` has none of the role's own.
        given = [name for host in task_vars["groups"]["axolotl"] for name in task_vars["hostvars"][host]]
        return {"warnings": list(misspelt(given, known))}
