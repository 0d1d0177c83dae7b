"""The operator's settings of Ansible apply to every playbook. It needs Ansible's Python, but no machine.

A stub stands in for ssh. It records its arguments, and connects nowhere.
"""

import json
import os
import subprocess
import sys
import unittest
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory

PLAYBOOKS = Path(__file__).resolve().parents[2] / "deploy/ansible"
KEEP_ALIVE = "-o ServerAliveInterval=10 -o ServerAliveCountMax=6"
RUN_TIMEOUT_S = 120

# Fails as ssh does for a machine that is unreachable.
UNREACHABLE = """#!/bin/sh
printf '%s\\n' "$*" >>calls
exit 255
"""
# Answers the commands that come before the first module, and is unreachable from then on.
UP_TO_A_MODULE = """#!/bin/sh
case $* in
*SSH_CONNECTION*) echo 127.0.0.1 50000 127.0.0.1 22 ;;
*'id -u'*) echo 0 ;;
*) printf '%s\\n' "$*" >>calls; exit 255 ;;
esac
"""


@dataclass
class Operator:
    """The four places in which an operator can set something."""

    config: str | None = None
    flags: list = field(default_factory=list)
    environment: dict = field(default_factory=dict)
    inventory: dict = field(default_factory=dict)

    def run(self, playbook, stub):
        """Runs a playbook, and returns the arguments of the first call that the stub has refused."""
        variables = {"ansible_user": "root", "axolotl_package": "axolotl.deb", "axolotl_genesis": "genesis.json"}
        hosts = {"m1": {"ansible_host": "127.0.0.1"}}
        flags = self.flags
        if playbook == "remove.yml":
            hosts["m2"] = {"ansible_host": "127.0.0.2"}
            flags = [*flags, "-e", "machine=m2"]

        with TemporaryDirectory() as name:
            directory = Path(name)
            inventory = {"axolotl": {"hosts": hosts, "vars": variables | self.inventory}}
            (directory / "hosts.yml").write_text(json.dumps(inventory))
            if self.config is not None:
                (directory / "ansible.cfg").write_text(self.config)

            ssh = directory / "ssh"
            ssh.write_text(stub.replace(">>calls", f">>'{directory}/calls'"))
            ssh.chmod(0o700)

            environment = {
                "HOME": name,
                "PATH": f"{name}:{Path(sys.executable).parent}:{os.environ['PATH']}",
                "LC_ALL": "C.UTF-8",
                "PYTHONDONTWRITEBYTECODE": "1",
            }
            done = subprocess.run(
                ["ansible-playbook", "-i", "hosts.yml", PLAYBOOKS / playbook, *flags],
                cwd=directory,
                env=environment | self.environment,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                timeout=RUN_TIMEOUT_S,
                check=False,
            )

            calls = directory / "calls"
            assert calls.exists(), f"{playbook} did not get as far as ssh:\n{done.stdout}{done.stderr}"
            return calls.read_text().splitlines()[0]


class Connection(unittest.TestCase):
    def check_every_playbook(self, operator, wanted=""):
        playbooks = sorted(path.name for path in PLAYBOOKS.glob("*.yml"))
        self.assertIn("restore.yml", playbooks)

        for playbook in playbooks:
            with self.subTest(playbook):
                arguments = operator.run(playbook, UNREACHABLE)

                # SSH takes the first value of an option, so the operator's must come first.
                before_ours, ours, _ = arguments.partition(KEEP_ALIVE)
                self.assertTrue(ours, arguments)
                self.assertIn(wanted, before_ours)

    def test_no_configuration(self):
        self.check_every_playbook(Operator())

    def test_a_configuration_with_only_defaults(self):
        self.check_every_playbook(Operator(config="[defaults]\ntimeout = 33\n"), "-o ConnectTimeout=33")

    def test_a_percent_sign_in_the_configuration(self):
        config = "[ssh_connection]\nssh_extra_args = -o IdentityFile=keys/%h\n"
        self.check_every_playbook(Operator(config=config), "-o IdentityFile=keys/%h")

    def test_extra_arguments_as_a_flag(self):
        self.check_every_playbook(Operator(flags=["--ssh-extra-args=-J bastion"]), "-J bastion")

    def test_common_arguments_as_a_flag(self):
        self.check_every_playbook(Operator(flags=["--ssh-common-args=-J bastion"]), "-J bastion")

    def test_extra_arguments_in_the_environment(self):
        own = "-o ServerAliveInterval=99"
        self.check_every_playbook(Operator(environment={"ANSIBLE_SSH_EXTRA_ARGS": own}), own)

    def test_a_flag_outranks_the_environment(self):
        operator = Operator(flags=["--ssh-extra-args=-J flag"], environment={"ANSIBLE_SSH_EXTRA_ARGS": "-J variable"})
        arguments = operator.run("site.yml", UNREACHABLE)

        self.assertIn("-J flag", arguments)
        self.assertNotIn("-J variable", arguments)

    def test_the_inventory_replaces_the_keep_alive(self):
        arguments = Operator(inventory={"ansible_ssh_extra_args": "-J bastion"}).run("site.yml", UNREACHABLE)

        self.assertIn("-J bastion", arguments)
        self.assertNotIn("ServerAlive", arguments)


class Modules(unittest.TestCase):
    """With pipelining, a module's first command is Python. Without it, that command finds the user's home."""

    def test_by_default_a_module_is_piped_into_the_python_of_the_system(self):
        self.assertRegex(Operator().run("site.yml", UP_TO_A_MODULE), " /bin/sh -c /usr/bin/python3$")

    def test_the_operator_chooses_the_interpreter(self):
        for operator in [
            Operator(config="[defaults]\ninterpreter_python = /opt/python\n"),
            Operator(inventory={"ansible_python_interpreter": "/opt/python"}),
        ]:
            with self.subTest(operator):
                self.assertIn("/opt/python", operator.run("site.yml", UP_TO_A_MODULE))

    def test_the_operator_turns_pipelining_off(self):
        for operator in [
            Operator(config="[ssh_connection]\npipelining = false\n"),
            Operator(inventory={"ansible_pipelining": False}),
        ]:
            with self.subTest(operator):
                self.assertIn("echo ~root", operator.run("site.yml", UP_TO_A_MODULE))


if __name__ == "__main__":
    unittest.main()
