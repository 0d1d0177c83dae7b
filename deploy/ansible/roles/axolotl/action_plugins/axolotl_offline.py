"""Uses the offline keys, by one `step`. `chain` has their public keys and threshold."""

import sys
from pathlib import Path

# Ansible gives a role's plugins no way to share code.
sys.path.append(str(Path(__file__).parents[1] / "lib"))

from axolotl_site import Json, offline
from axolotl_site.action import Action
from axolotl_site.layout import file


class ActionModule(Action):
    def perform(self, arguments: Json) -> Json:
        site = self.site
        if arguments["step"] == "hand_over":
            names = ("authority_key", "appointment")
            files = [file(f"{arguments['directory']}/{name}", site.rotation[name], "axolotl", "0600") for name in names]
            return self.module("axolotl_write", {"files": files})
        keys = offline.majority(self.offline_keys(), arguments["chain"])
        match arguments["step"]:
            case "check":
                pass
            case "appoint":
                # An earlier rotation may have spent a generation that the chain never saw.
                generation = max(int(arguments["generation"]) + 1, site.rotation["number"])
                command = ["appoint", offline.public_key(site.rotation["authority_key"]), "--generation", str(generation)]
                appointment = offline.sign(keys, command, genesis=self.fetch(arguments["genesis"]))
                ca = offline.registry_ca(site.rotation["authority_key"])
                site.save_document("rotation.json", {**site.rotation, "appointment": appointment, "registry_ca": ca})
                site.save("ca.pem", site.all_cas, 0o644)
            case "approve_restart":
                record, genesis = self.fetch(arguments["record"]).decode(), self.fetch(arguments["genesis"])
                approved = offline.sign(keys, ["approve-restart"], record, genesis)
                return self.module("axolotl_write", {"files": [file(arguments["record"], approved, "axolotl", "0600")]})
            case unknown:
                raise ValueError(unknown)
        return {}
