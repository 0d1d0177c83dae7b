"""Acts as the owner of the site's seats, by one `step`."""

import json
import sys
from collections.abc import Sequence
from pathlib import Path

# Ansible gives a role's plugins no way to share code.
sys.path.append(str(Path(__file__).parents[1] / "lib"))

from axolotl_site import Json, SiteError, owners
from axolotl_site.action import Action
from axolotl_site.directory import decoded
from axolotl_site.layout import file
from axolotl_site.offline import Key


class ActionModule(Action):
    def perform(self, arguments: Json) -> Json:
        self.plan, self.local = self.variable("axolotl_plan"), self.variable("axolotl_local")
        match arguments["step"]:
            case "check":
                self.check()
                return {"appointed": self.appointed_key()}
            case "hand_over":
                return self.hand_over(arguments["directory"])
            case "introduce":
                self.site.save("owner.txt", self.introduction(), 0o644)
            case "endorse":
                return self.endorse(arguments["new"])
            case "revoke":
                return self.revoke(arguments["keys"])
            case unknown:
                raise ValueError(unknown)
        return {}

    def key(self) -> Key:
        return Key.open(self.variable("axolotl_owner_key"), Path(self.variables["inventory_dir"]), self.decrypted, "axolotl_owner_key")

    def read(self, name: str) -> str:
        return self.site.read(Path(self.local[name])).decode("utf-8-sig", errors="replace")

    def appointment(self) -> str:
        return decoded(self.site.read(Path(self.local["appointment"])))

    def appointed_key(self) -> str:
        """Returns the key that the inventory's appointment names, if it has one."""
        if not self.variable("axolotl_appointment"):
            return ""
        appointed = owners.appointed_key(self.appointment())
        if entry := self.variable("axolotl_authority_key"):
            key = Key.open(entry, Path(self.variables["inventory_dir"]), self.decrypted, "axolotl_authority_key")
            if key.public != appointed:
                raise SiteError(f"axolotl_appointment appoints {appointed}, but axolotl_authority_key is the key of {key.public}.")
        return appointed

    def hand_over(self, directory: str) -> Json:
        """Gives a replica the appointment, with the appointed key unless an external signer has it."""
        if not self.site.has("genesis.json"):
            raise SiteError(f"Put the chain's genesis into {self.site.path}/genesis.json. Every member's site directory has it.")
        contents: dict[str, str | bytes] = {"appointment": self.appointment(), "genesis.json": self.site.text("genesis.json")}
        if self.variable("axolotl_authority_key"):
            contents["authority_key"] = self.site.read(Path(self.local["authority_key"]))
        files = [file(f"{directory}/{name}", content, "axolotl", "0600") for name, content in contents.items()]
        return self.module("axolotl_write", {"files": files})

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

        # These come first. A new registry would accept a revoked node's old endorsement, which anybody may submit.
        for revocation in self.own_revocations():
            self.submit(json.dumps(revocation), "take an earlier revocation")

        for name, survey in surveys.items():
            for node in survey["nodes"]:
                # The signature does not cover the label, which the registry assigns.
                endorsement = owners.sign(self.key(), genesis, ["endorse", f"node1,{node['public_key']},{node['volume_id']}"])
                self.submit(endorsement, f"endorse the node of {name}")
        return {"genesis_hash": found, "changed": bool(new)}

    def own_revocations(self) -> list[Json]:
        """Returns the recorded revocations by the present owner key. Those of an earlier key ended with its endorsements."""
        public = self.key().public
        return [signed for signed in self.site.record.get("revocations", []) if signed["revoke"]["owner"] == public]

    def revoke(self, keys: Sequence[str]) -> Json:
        """Returns all `revocations`, for the record."""
        revocations = self.own_revocations()
        for key in keys:
            signed = owners.sign(self.key(), self.site.path / "genesis.json", ["revoke", key])
            self.submit(signed, "revoke the node")
            revocations.append(json.loads(signed))
        return {"changed": True, "revocations": revocations}

    def submit(self, signed: str, purpose: str) -> None:
        """The machine sends it, because this computer need not reach the registry."""
        url = self.variable("axolotl_registry_url")
        registry = ["--registry", url, "--ca", "/etc/axolotl/site/registry-ca.pem"] if url else ["--config", "/etc/axolotl/site/axolotl.toml"]
        result = self.command_with_file(["axolotl", "owner", "submit", *registry], signed)
        if result.get("rc") != 0:
            raise SiteError(f"The registry did not {purpose}: {result.get('stderr') or result.get('msg')}")
