"""Acts as the owner of the site's seats, by one `step`."""

import sys
from collections.abc import Sequence
from pathlib import Path

# Ansible gives a role's plugins no way to share code.
sys.path.append(str(Path(__file__).parents[1] / "lib"))

from axolotl_site import Json, SiteError, owners
from axolotl_site.action import Action
from axolotl_site.offline import Key


class ActionModule(Action):
    def perform(self, arguments: Json) -> Json:
        self.plan, self.local = self.variable("axolotl_plan"), self.variable("axolotl_local")
        match arguments["step"]:
            case "check":
                self.check()
            case "introduce":
                self.site.save("owner.txt", self.introduction(), 0o644)
            case "endorse":
                return self.endorse(arguments["new"])
            case "revoke":
                for key in arguments["keys"]:
                    self.submit(self.site.path / "genesis.json", ["revoke", key])
                return {"changed": True}
            case unknown:
                raise ValueError(unknown)
        return {}

    def key(self) -> Key:
        return Key.open(self.variable("axolotl_owner_key"), Path(self.variables["inventory_dir"]), self.decrypted, "axolotl_owner_key")

    def read(self, name: str) -> str:
        return self.site.read(Path(self.local[name])).decode("utf-8-sig", errors="replace")

    def introduction(self) -> str:
        nodes = self.variable("axolotl_surveys")[self.plan["first"]]["nodes"]
        if not nodes:
            raise SiteError(f"{self.plan['first']} has no node key for the template to name. Run this playbook without axolotl_genesis first.")
        return owners.introduction(self.variable("axolotl_owner"), self.key().public, nodes[0]["public_key"])

    def check(self) -> None:
        has_owner = bool(self.variable("axolotl_owner"))
        if has_owner:
            self.key()
            owners.program(["--version"], "axolotl")
        if self.variable("axolotl_registry_ca"):
            owners.check_registry_ca(self.read("registry_ca"))
        if not self.variable("axolotl_genesis"):
            return
        if self.plan["is_member"] and has_owner:
            self.checked_hash(Path(self.local["genesis"]))
        elif self.plan["new_chain"] and not self.plan["is_member"]:
            owners.check_template(self.read("genesis"), self.introduction() if has_owner else "")

    def checked_hash(self, genesis: Path) -> str:
        found = owners.genesis_hash(genesis)
        if found != self.plan["record"].get("genesis_hash", found):
            raise SiteError(f"{genesis} is not the genesis of the chain in {self.site.path}/site.json.")
        return found

    def endorse(self, new: Sequence[str]) -> Json:
        """Endorses every node, since a new registry has no endorsements. Returns the chain's `genesis_hash`."""
        surveys, genesis = self.variable("axolotl_surveys"), self.site.path / "genesis.json"
        is_known = self.site.has(genesis.name) and "genesis_hash" in self.site.record
        if not is_known and self.plan["is_member"] and self.variable("axolotl_genesis"):
            self.site.save(genesis.name, self.site.read(Path(self.local["genesis"])).decode(), 0o644)
        elif not is_known:
            self.site.save(genesis.name, self.fetch(self.variables["ansible_facts"]["axolotl"]["genesis"]).decode(), 0o644)
        found = self.checked_hash(genesis)
        for name, survey in surveys.items():
            for node in survey["nodes"]:
                # The signature does not cover the label, which the registry assigns.
                self.submit(genesis, ["endorse", f"node1,{node['public_key']},{node['volume_id']}"], f" of {name}")
        return {"genesis_hash": found, "changed": bool(new)}

    def submit(self, genesis: Path, decision: Sequence[str], whose: str = "") -> None:
        """The machine sends it, because this computer need not reach the registry."""
        url = self.variable("axolotl_registry_url")
        registry = ["--registry", url, "--ca", "/etc/axolotl/site/registry-ca.pem"] if url else ["--config", "/etc/axolotl/site/axolotl.toml"]
        result = self.command_with_file(["axolotl", "owner", "submit", *registry], owners.sign(self.key(), genesis, decision))
        if result.get("rc") != 0:
            raise SiteError(f"The registry did not {decision[0]} the node{whose}: {result.get('stderr') or result.get('msg')}")
