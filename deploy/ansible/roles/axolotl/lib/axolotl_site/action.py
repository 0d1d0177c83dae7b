"""What the action plugins share."""

from base64 import b64decode
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from ansible.plugins.action import ActionBase  # type: ignore[import-not-found]

from . import Json, SiteError
from .directory import Directory
from .offline import Key

WITH_FILE = 'file=$(mktemp) || exit; printf %s "$0" >"$file" && "$@" "$file"; status=$?; rm "$file"; exit "$status"'


class Action(ActionBase):  # type: ignore[misc]
    """Runs on the operator's computer. Secrets stay in this process, but -vvv prints what `fetch` reads unless the task has no_log."""

    def perform(self, arguments: Json) -> Json:
        raise NotImplementedError

    def run(self, tmp: None = None, task_vars: Any = None) -> Json:
        super().run(tmp, task_vars)
        self.variables = task_vars
        self.site = Directory(self.variable("axolotl_local")["site"], lambda path: self.decrypted(path).read_bytes())
        try:
            result = self.perform(self._task.args)
        except SiteError as error:
            result = {"failed": True, "msg": str(error)}
        finally:
            self._loader.cleanup_all_tmp_files()
            self._remove_tmp_path(self._connection._shell.tmpdir)
        return {"changed": self.site.changed, **result}

    def variable(self, name: str) -> Any:
        return self._templar.template(self.variables[name])

    def decrypted(self, path: Path) -> Path:
        return Path(self._loader.get_real_file(str(path)))

    def offline_keys(self) -> list[Key]:
        base = Path(self.variables["inventory_dir"])
        return [Key.open(entry, base, self.decrypted) for entry in self.variable("axolotl_offline_keys") or []]

    def module(self, name: str, arguments: Json) -> dict[str, Any]:
        result = dict(self._execute_module(module_name=name, module_args=dict(arguments), task_vars=self.variables))
        result.pop("invocation", None)
        return result

    def command(self, line: Sequence[str]) -> dict[str, Any]:
        return self.module("ansible.legacy.command", {"argv": list(line)})

    def command_with_file(self, line: Sequence[str], text: str) -> dict[str, Any]:
        """Appends the path of a temporary file that has this text, which must be no secret."""
        return self.command(["sh", "-c", WITH_FILE, text, *line])

    def fetch(self, path: str) -> bytes:
        result = self.module("ansible.legacy.slurp", {"src": path})
        if "content" not in result:
            raise SiteError(f"{path} cannot be read on the machine: {result.get('msg')}")
        return b64decode(result["content"])
