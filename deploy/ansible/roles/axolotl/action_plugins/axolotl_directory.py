"""Changes the site directory, by one `step`."""

import sys
from pathlib import Path

# Ansible gives a role's plugins no way to share code.
sys.path.append(str(Path(__file__).parents[1] / "lib"))

from axolotl_site import Json, rotation
from axolotl_site.action import Action
from axolotl_site.directory import decoded


class ActionModule(Action):
    def perform(self, arguments: Json) -> Json:
        site = self.site
        match arguments["step"]:
            case "require_current":
                site.require_current(arguments["record"])
            case "record_secrets":
                site.record_secrets(arguments["record"])
            case "keep_genesis":
                site.save("genesis.json", self.fetch(arguments["path"]).decode(), 0o644)
            case "complete":
                site.complete(arguments["record"], self.copy_on_machine, arguments["is_restore"], arguments["is_member"])
            case "meet_registry":
                ca, token = (self.fetch(f"{arguments['directory']}/{name}").decode() for name in ("ca.pem", "join_token"))
                site.meet_registry(ca, token)
                site.save("axolotl.toml", arguments["settings"], 0o644)
            case "serve_clients":
                site.save("ca.pem", site.all_cas, 0o644)
                site.save("axolotl.toml", arguments["settings"], 0o644)
            case "record":
                site.save_record(arguments["record"])
            case "begin_rotation":
                rotation.begin(site, arguments["backup_url"], arguments["nodes"])
            case "advance_rotation":
                rotation.advance(site)
            case unknown:
                raise ValueError(unknown)
        return {}

    def copy_on_machine(self, name: str) -> str:
        is_there = name in self.variables["ansible_facts"]["axolotl"]["fingerprints"]
        return decoded(self.fetch(f"/etc/axolotl/site/{name}")) if is_there else ""
