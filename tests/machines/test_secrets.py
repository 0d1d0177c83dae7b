"""The site directory, a rotation's stages, waits, and the writing of files. It needs Ansible's Python and root, but no machine."""

import json
import re
import runpy
import subprocess
import sys
import unittest
from base64 import b64decode
from itertools import count, pairwise
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

sys.path.append(str(Path(__file__).resolve().parents[2] / "deploy/ansible/roles/axolotl/lib"))

from axolotl_site import certificates, offline, rotation, tokens
from axolotl_site.directory import Directory
from axolotl_site.layout import Layout

ROLE = Path(sys.path[-1]).parent
URL = "s3://bucket/chain?region=eu"
NAMED = "# clients\nshop 1111111111111111 eth_call  # until May\nbank 2222222222222222 *\n"


class Interrupted(Exception):
    pass


class Failing(Directory):
    """Stops before one of its writes."""

    def __init__(self, path, writes):
        super().__init__(path)
        self.writes = writes

    def save(self, *arguments):
        self.writes -= 1
        if self.writes < 0:
            raise Interrupted
        super().save(*arguments)


def machine_files(site, before=None, is_replica=True, own=(), settings=None):
    """Returns the contents below /etc/axolotl after a run."""
    files = dict(before or {})
    found = {path.split("/")[0]: text for path, text in files.items() if path.endswith("tls.pem")}
    layout = Layout(site, {"address": "10.0.0.1", "host": "m1.example.org", "certificates": found}, is_replica, False, 365, 90)
    for file in layout.everything(settings or {}, {}, own, "")["files"]:
        files[file["path"].removeprefix("/etc/axolotl/")] = b64decode(file["base64"]).decode()
    return files


def secrets_in(text):
    return [row[1] for row in tokens.rows(text)]


def is_trusted(certificate, cas):
    return certificates.parse(certificate)[0].issuer in [ca.subject for ca in certificates.parse(cas)]


def rotate(site):
    """Yields in each stage."""
    if not site.stage:
        rotation.begin(site, URL, [])
    while site.stage:
        yield site.stage
        rotation.advance(site)
    yield "done"


class SiteCase(unittest.TestCase):
    def new_site(self):
        site = Directory(self.enterContext(TemporaryDirectory()))
        site.complete({}, lambda _: "", is_restore=False)
        return site


class Rotation(SiteCase):
    def test_machines_in_adjacent_stages_accept_each_other_and_nothing_old_remains(self):
        site = self.new_site()
        states = [machine_files(site)]
        states.extend(machine_files(site, states[-1]) for _ in rotate(site))
        for one, other in pairwise(states):
            for client, server in ((one, other), (other, one)):
                self.assertTrue(is_trusted(client["registry/tls.pem"], server["etcd/site-ca.pem"]))
                for name in tokens.FILES:
                    self.assertIn(secrets_in(client[f"site/{name}"])[0], secrets_in(server[f"site/{name}"]))
        first, archive, *_, overlap, _, last = states
        self.assertEqual({path for path in first if first[path] != archive[path]}, {"site/backup.pass", "registry/backup.pass"})
        self.assertTrue(is_trusted(overlap["gateway/tls.pem"], first["site/ca.pem"]))
        self.assertTrue(is_trusted(last["gateway/tls.pem"], overlap["site/ca.pem"]))
        self.assertEqual([path for path in first if first[path].strip() in last[path]], [])

    def test_it_can_be_interrupted_at_every_write(self):
        for writes in count():
            site = self.new_site()
            password, token = site.backup_password, site.text("admin_token")
            try:
                list(rotate(Failing(site.path, writes)))
                break
            except Interrupted:
                list(rotate(site))
            oldest, newest = site.record["archives"][0], site.archive
            self.assertEqual((oldest["url"], site.text(oldest["password_file"])), (URL, password))
            self.assertRegex(site.backup_url(URL), r"^s3://bucket/chain/rotation-\d\?region=eu$")
            self.assertEqual(site.text(newest["password_file"]), site.text("backup.pass"))
            self.assertTrue(site.ca().issuer and site.text("admin_token") != token and not site.has("rotation.json"))
        self.assertGreater(writes, 20)

    def test_named_tokens_keep_their_methods_in_any_encoding_and_can_be_revoked_midway(self):
        for encoding in ("utf-8", "utf-8-sig", "utf-16"):
            site = self.new_site()
            (site.path / "rpc_token").write_bytes(NAMED.replace("\n", "\r\n").encode(encoding))
            for stage in rotate(site):
                if stage == "overlap":
                    site.save("rpc_token", re.sub("bank.*", "", site.text("rpc_token")))
                    self.assertRegex(site.valid_tokens("rpc_token"), r"^shop \w{64} eth_call\nshop 1{16} eth_call\n$")
            self.assertRegex(site.valid_tokens("rpc_token"), r"^# clients\s+shop \w{64} eth_call  # until May\s+$")

    def test_another_backup_url_is_taken_as_it_is(self):
        site = self.new_site()
        list(rotate(site))
        self.assertEqual(site.backup_url("/mnt/other"), "/mnt/other")
        self.assertEqual(site.backup_url("s3://bucket/chain/?region=us"), "s3://bucket/chain/rotation-1?region=us")

    def test_no_password_is_overwritten_after_the_record_was_lost(self):
        site = self.new_site()
        list(rotate(site))
        before = {path: path.read_text() for path in site.path.glob("backup.*.pass")}
        (site.path / "site.json").unlink()
        list(rotate(site))
        self.assertEqual((len(before), before), (2, {path: path.read_text() for path in before}))


class Files(SiteCase):
    def test_a_file_goes_to_the_service_that_names_it(self):
        site = self.new_site()
        for name in ("public.key", "pin"):
            site.save(name, f"content of {name}")
        settings = {"gateway": 'key = "/etc/axolotl/gateway/files/public.key"', "node": "", "registry": ""}
        for is_replica, expected in ((True, ["gateway/files/public.key", "files/pin"]), (False, ["gateway/files/public.key"])):
            files = machine_files(site, None, is_replica, [site.path / "public.key", site.path / "pin"], settings)
            self.assertEqual([path for path in files if files[path].startswith("content of")], expected)

    def test_a_file_is_synced_before_and_after_its_rename(self):
        directory = self.new_site().path
        arguments = json.dumps({"ANSIBLE_MODULE_ARGS": {"files": [{"path": f"{directory}/applied", "text": "digest"}]}})
        line = ["strace", "-fy", "-e", "trace=/sync|rename", sys.executable, "-B", ROLE / "library/axolotl_write.py"]
        calls = subprocess.run(line, input=arguments, capture_output=True, text=True, check=True).stderr
        self.assertEqual(re.findall(r"(fsync|rename|syncfs)\w*\(", calls), ["fsync", "rename", "syncfs"])
        self.assertEqual((directory / "applied").read_text(), "digest")

    def test_no_task_writes_a_note_or_a_secret_without_a_sync(self):
        written = {path for task in ROLE.glob("tasks/*") for path in re.findall(r"dest: ([^\s,]+)", task.read_text())}
        # A later write to their file system syncs the first. The others last for one run.
        self.assertEqual(written, {"/etc/axolotl/genesis.json", "/run/axolotl-etcd.env", "/var/cache/axolotl.deb"})


class Approvals(unittest.TestCase):
    def test_only_moves_among_the_sites_nodes_are_approved(self):
        def is_approved(members, chain="0xaa", **fields):
            old, new = ({"kind": "planned", "members": [{"public_key": key} for key in keys]} for keys in ("abcd", members))
            review = {"genesis_hash": chain, "predecessor": old, "signed": {"record": new | fields}}
            return offline.is_own_move(review, {"genesis_hash": "0xaa", "validators": 4, "nodes": list("bcdef")})

        self.assertTrue(is_approved("ebcd") and is_approved("abcf"))
        for members in ("xbcd", "bcd", "abcde"):
            self.assertFalse(is_approved(members), members)
        for fields in ({"chain": "0xbb"}, {"kind": {"params": {}}}, {"ownership": {"owners": []}}):
            self.assertFalse(is_approved("ebcd", **fields), fields)


class Waiting(runpy.run_path(str(ROLE / "action_plugins/axolotl_await.py"))["ActionModule"]):
    """Waits for a maintenance that never becomes ready, on a simulated clock."""

    def __init__(self, keys):
        self.variable = {"axolotl_timeout": 60, "axolotl_offline_keys": keys}.get
        self.now, self.timeouts = 0, []

    def command(self, line):
        self.timeouts.append(line[-1])
        self.now += int(line[-1].removesuffix("s")) + 0.1
        return {"rc": 1, "stdout": '{"state": "pending"}'}

    def begin(self):
        with patch("time.monotonic", lambda: self.now), patch("time.sleep"):
            return self.perform({"command": "maintenance begin m1", "waits": True})


class Approving(Waiting):
    """Has a move to approve. A shell script stands in for `axolotl owner submit`."""

    def __init__(self, script):
        super().__init__(["key"])
        self.script, self.offline_keys = script, list

    def command(self, line):
        if "changes" in line:
            return {"rc": 0, "stdout": json.dumps([{"epoch": 7, "review": {"offline_keys": {"threshold": 1}}}])}
        if "submit" in line:
            done = subprocess.run([*line[: line.index("axolotl")], "sh", "-c", self.script], capture_output=True, text=True, check=False)
            return {"rc": done.returncode, "stderr": done.stderr}
        return super().command(line)


class Backfilling(Waiting):
    """Answers with a node that adds one old block every 50 s, down to `lowest`."""

    def __init__(self, lowest):
        super().__init__([])
        self.oldest, self.lowest = 9, lowest

    def command(self, _):
        self.now, self.oldest = self.now + 50, max(self.oldest - 1, self.lowest)
        node = {"is_healthy": True, "oldest_block": self.oldest, "catching_up": {"step": "history"} if self.oldest > 1 else None}
        return {"rc": 0, "stdout": json.dumps({"nodes": {"node1": node}})}

    def begin(self):
        with patch("time.monotonic", lambda: self.now), patch("time.sleep"):
            return self.perform({"goal": "old_blocks"})


class Waits(unittest.TestCase):
    def test_the_wait_for_old_blocks_lasts_while_they_progress(self):
        self.assertNotIn("failed", Backfilling(1).begin())
        self.assertEqual(Backfilling(5).begin()["msg"], ["Timed out after 60 s."])

    def test_a_new_archive_counts_once_it_has_the_blocks_of_the_nodes(self):
        def has_history(archived, *held, **fields):
            nodes = {number: {"is_healthy": True, "oldest_block": oldest} for number, oldest in enumerate(held)}
            goals = runpy.run_path(str(ROLE / "action_plugins/axolotl_await.py"))["GOALS"]
            return goals["history"]({"archive": {"height": 900} | archived, "nodes": nodes} | fields, None)

        self.assertFalse(has_history({"oldest_block": 2}, 0, 800))
        self.assertTrue(has_history({"oldest_block": 1}, 0, 800))
        self.assertTrue(has_history({"oldest_block": 700}, 750, 800))
        self.assertTrue(has_history({"oldest_block": 501}, 500, origin=500))
        self.assertTrue(has_history({}, 1))

    def test_without_offline_keys_a_request_is_sent_once(self):
        action = Waiting([])
        self.assertEqual(action.begin()["msg"], ["Timed out after 60 s."])
        self.assertEqual(action.timeouts, ["60s"])

    def test_a_failed_submission_is_reported_and_is_no_approval(self):
        refused = "Submitting the approval of epoch 7 failed: refused"
        for script, faults, wait in (('grep -q signed "$0"', [], "3s"), ("printf refused >&2; exit 1", [refused], "15s")):
            action = Approving(script)
            with patch.object(offline, "is_own_move", return_value=True), patch.object(offline, "approve", return_value="signed"):
                self.assertEqual(action.begin()["msg"][1:], faults)
            self.assertEqual(set(action.timeouts[1:]), {wait})


if __name__ == "__main__":
    unittest.main()
