"""Returns the state of a site directory, given its path and `axolotl_backup_url`."""

import sys
from pathlib import Path
from typing import Any

from ansible.plugins.lookup import LookupBase  # type: ignore[import-not-found]

# Ansible gives a role's plugins no way to share code.
sys.path.append(str(Path(__file__).parents[1] / "lib"))

from axolotl_site import Json
from axolotl_site.directory import Directory


class LookupModule(LookupBase):  # type: ignore[misc]
    def run(self, terms: list[str], variables: Any = None, **_: Any) -> list[Json]:
        path, backup_url = terms
        site = Directory(path, lambda file: Path(self._loader.get_real_file(str(file))).read_bytes())
        return [site.state(backup_url)]
