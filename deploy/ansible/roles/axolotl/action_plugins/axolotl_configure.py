"""Writes a machine's secrets, settings and units. Without `settings`, only certificates and, if asked, the editable tokens."""

import sys
from pathlib import Path

# Ansible gives a role's plugins no way to share code.
sys.path.append(str(Path(__file__).parents[1] / "lib"))

from axolotl_site import Json
from axolotl_site.action import Action
from axolotl_site.layout import Layout


class ActionModule(Action):
    def perform(self, arguments: Json) -> Json:
        facts, local = self.variables["ansible_facts"]["axolotl"], self.variable("axolotl_local")
        layout = Layout(
            self.site,
            {**self.variable("axolotl_me"), **facts},
            is_replica=arguments["is_replica"],
            shares_user=facts["shares_user"] and not arguments.get("has_restarted"),
            days=int(self.variable("axolotl_certificate_days")),
            renew_days=int(self.variable("axolotl_renew_days")),
        )
        if "settings" not in arguments:
            return self.module("axolotl_write", layout.refresh(arguments["with_tokens"]))
        credentials = self.variable("axolotl_backup_credentials") and local["credentials"]
        registry_ca = self.variable("axolotl_registry_ca") and local["registry_ca"]
        return self.module("axolotl_write", layout.everything(arguments["settings"], arguments["public"], local["files"], credentials, registry_ca))
