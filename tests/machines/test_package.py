"""The check that a package passes before it reaches a machine. It needs dpkg, and PyYAML from Ansible's environment."""

import shlex
import subprocess
import tempfile
import unittest
from pathlib import Path

import yaml

UPLOAD = Path(__file__).resolve().parents[2] / "deploy/ansible/roles/axolotl/tasks/upload.yml"
VALIDATE = yaml.safe_load(UPLOAD.read_text())[0]["ansible.builtin.copy"]["validate"]


def validate(package):
    return subprocess.run(shlex.split(VALIDATE % package), capture_output=True, text=True, check=False)


def validate_release(version):
    with tempfile.TemporaryDirectory() as directory:
        control = Path(directory, "root/DEBIAN/control")
        control.parent.mkdir(parents=True)
        control.parent.chmod(0o755)
        control.write_text(f"Package: axolotl\nVersion: {version}\nArchitecture: all\nMaintainer: Test\nDescription: empty\n")
        subprocess.run(["dpkg-deb", "--build", "root", "axolotl.deb"], cwd=directory, capture_output=True, check=True)
        return validate(Path(directory, "axolotl.deb"))


class Package(unittest.TestCase):
    def test_0_7_and_later_releases_pass(self):
        for version in ("0.7.0", "0.8.0", "0.10.0"):
            with self.subTest(version):
                self.assertEqual(validate_release(version).returncode, 0)

    def test_an_older_release_is_refused_by_name(self):
        refused = validate_release("0.6.0")
        self.assertEqual(refused.returncode, 1)
        self.assertEqual(refused.stderr, "axolotl_package is release 0.6.0, but these playbooks need 0.7 or later\n")

    def test_another_file_is_refused(self):
        self.assertNotEqual(validate(UPLOAD).returncode, 0)


if __name__ == "__main__":
    unittest.main()
