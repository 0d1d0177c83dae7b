"""Backup and restore in the Helm chart, rendered against a mock API server: a restore looks at its namespace."""

import base64
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import kubernetes_validate
import pytest
import yaml
from test_chart import TEMPLATE, TESTS, by_name, refusal, render, settings
from test_manifests import (
    REPOSITORY,
    VERSIONS,
    environment,
    pod_templates,
    unrestricted,
)

BACKUP = yaml.safe_load((TESTS / "restore-values.yaml").read_text())
RESTORE = {**BACKUP, "restore": {"source": "/mnt/files/backup"}}
CLAIM = "PersistentVolumeClaim"
KINDS = {
    "v1": [CLAIM, "Pod", "Secret", "Service", "ServiceAccount"],
    "apps/v1": ["Deployment"],
    "coordination.k8s.io/v1": ["Lease"],
    "networking.k8s.io/v1": ["NetworkPolicy"],
    "rbac.authorization.k8s.io/v1": ["Role", "RoleBinding"],
}


def stub(kind, name, **labels):
    return {"kind": kind, "metadata": {"name": name, "labels": labels}}


def documents(objects):
    """Returns what an API server with these objects serves, by path."""
    groups = [{"name": one.partition("/")[0], "versions": [{"groupVersion": one, "version": "v1"}]} for one in KINDS if one != "v1"]
    found = {"/version": {"gitVersion": "v1.34.0"}, "/api": {"versions": ["v1"]}, "/apis": {"groups": groups}}
    for version, kinds in KINDS.items():
        base = "/api/v1" if version == "v1" else f"/apis/{version}"
        found[base] = {"groupVersion": version, "resources": [{"name": f"{kind.lower()}s", "kind": kind, "namespaced": True} for kind in kinds]}
        for kind in kinds:
            path = f"{base}/namespaces/axolotl/{kind.lower()}s"
            items = [{"apiVersion": version, **one} for one in objects if one["kind"] == kind]
            found[path] = {"apiVersion": version, "kind": f"{kind}List", "items": items}
            found |= {f"{path}/{one['metadata']['name']}": one for one in items}
    return found


class ApiServer(BaseHTTPRequestHandler):
    def do_GET(self):
        document = self.server.documents.get(self.path.partition("?")[0])
        self.send_response(200 if document else 404)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(document or {}).encode())


@pytest.fixture
def namespace(tmp_path, monkeypatch):
    """Yields a function that puts objects into the namespace, and returns Helm's flags for it."""
    monkeypatch.setenv("KUBECACHEDIR", str(tmp_path))
    with ThreadingHTTPServer(("127.0.0.1", 0), ApiServer) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        config = {
            "clusters": [{"name": "mock", "cluster": {"server": f"http://127.0.0.1:{server.server_port}"}}],
            "contexts": [{"name": "mock", "context": {"cluster": "mock"}}],
            "current-context": "mock",
        }
        (tmp_path / "config").write_text(json.dumps(config))

        def holding(*objects):
            server.documents = documents([stub(CLAIM, "files"), *objects])
            return [f"--kubeconfig={tmp_path}/config", "--dry-run=server", "--disable-openapi-validation", "--take-ownership"]

        yield holding
        server.shutdown()


def hooks(objects):
    return by_name(one for one in objects if "helm.sh/hook" in one["metadata"].get("annotations", {}))


def claims(template):
    """Returns the claims of a pod by their mount paths."""
    names = {one["name"]: one["persistentVolumeClaim"]["claimName"] for one in template["spec"]["volumes"] if "persistentVolumeClaim" in one}
    return {one["mountPath"]: names[one["name"]] for one in template["spec"]["containers"][0]["volumeMounts"] if one["name"] in names}


def test_only_the_registry_mounts_the_claim_and_nothing_restricts_egress():
    # Null removes a default, as `helm upgrade --reuse-values` does with new ones.
    objects = render({**BACKUP, "restore": None})
    mounted = {role: claims(template) for role, template in pod_templates(objects).items()}
    assert mounted == {"gateway": {}, "registry": {"/data": "registry-data", "/mnt/files": "files"}}
    assert {kind for one in objects if one["kind"] == "NetworkPolicy" for kind in one["spec"]["policyTypes"]} == {"Ingress"}


def test_the_job_fills_the_claims_that_the_registry_will_find(namespace):
    objects = render({**RESTORE, "nodes": {"spares": 2, "podTemplate": TEMPLATE, "storage": {"className": "fast"}}}, *namespace())
    assert len(by_name(objects)) == len(objects)
    found = hooks(objects)
    assert found.keys() == {("Job", "restore"), ("Secret", "restore"), (CLAIM, "axolotl-node1-data"), (CLAIM, "registry-data")}
    for one in found.values():
        assert one["metadata"]["annotations"]["helm.sh/hook"] == "pre-install"
        for version in VERSIONS:
            assert kubernetes_validate.validate(one, version, strict=True) == version
    job = pod_templates(objects)["restore"]
    assert unrestricted(job["spec"]) == []
    assert job["spec"]["nodeSelector"] == TEMPLATE["spec"]["nodeSelector"]
    assert job["spec"]["containers"][0]["args"] == ["/mnt/files/backup", "--claims=/claims"]
    assert job["spec"]["containers"][0]["resources"]["limits"] == {"memory": "1024Mi"}
    assert claims(job) == {"/claims/node1": "axolotl-node1-data", "/claims/registry": "registry-data", "/mnt/files": "files"}
    assert (settings(objects, "restore"), environment(job)["SPARE_NODES"]) == (settings(objects), "2")

    expected = json.loads((REPOSITORY / "registry/kubernetes/src/objects/claim.json").read_text().replace("node3", "node1"))
    del expected["metadata"]["labels"]["store"]
    claim = found[CLAIM, expected["metadata"]["name"]]
    assert claim["spec"] == expected["spec"]
    assert claim["metadata"]["labels"].items() >= expected["metadata"]["labels"].items()

    retried = render(RESTORE, *namespace(claim, found[CLAIM, "registry-data"]))
    assert CLAIM not in {one["kind"] for one in retried}


def test_the_job_has_the_cloud_role_of_the_archiver(namespace):
    role = {"eks.amazonaws.com/role-arn": "arn:aws:iam::111122223333:role/backup"}
    values = {**RESTORE, "nodes": {"podTemplate": {"spec": {"serviceAccountName": "nodes"}}}}
    assert pod_templates(render(values, *namespace()))["restore"]["spec"]["serviceAccountName"] == "nodes"
    objects = render({**values, "registry": {"serviceAccountAnnotations": role}}, *namespace())
    for name in ["registry", "restore"]:
        assert pod_templates(objects)[name]["spec"]["serviceAccountName"] == name
        account = by_name(objects)["ServiceAccount", name]
        assert account["metadata"]["annotations"].items() >= role.items()
        for version in VERSIONS:
            assert kubernetes_validate.validate(account, version, strict=True) == version
    assert hooks(objects)["ServiceAccount", "restore"]["metadata"]["annotations"]["helm.sh/hook-weight"] == "-1"


def test_a_new_prefix_restores_beside_surviving_claims(namespace):
    old = "axolotl-node1-data"
    restore = {"source": "s3://bucket?region=a", "height": 12_000_000, "timeline": 0, "disks": [old], "approvals": "{}"}
    flags = namespace(stub(CLAIM, old, network="axolotl", node="node1", store="5e1f"), stub("Lease", "axolotl-registry"))
    flags += ["--set=settings.registry.kubernetes_prefix=new-,restore.oldSiteIsOff=true,restore.acceptDataLoss=true"]
    objects = render({**BACKUP, "restore": restore}, *flags)
    job = pod_templates(objects)["restore"]
    assert job["spec"]["containers"][0]["args"] == [
        "s3://bucket?region=a",
        "--claims=/claims",
        "--height=12000000",
        "--timeline=0",
        f"--disk=/disks/{old}",
        "--old-site-is-off",
        "--accept-data-loss",
        "--approvals=/etc/axolotl/settings/restart.json",
    ]
    assert claims(job).items() >= {f"/disks/{old}": old, "/claims/node1": "new-node1-data"}.items()
    assert hooks(objects)[CLAIM, "new-node1-data"]["metadata"]["labels"]["network"] == "new"
    assert base64.b64decode(hooks(objects)["Secret", "restore"]["data"]["restart.json"]) == b"{}"


@pytest.mark.parametrize(
    "left",
    [
        stub("Pod", "other-node2-g1", **{"app.kubernetes.io/name": "axolotl", "app.kubernetes.io/component": "node"}),
        stub(CLAIM, "axolotl-node1-data", network="axolotl", node="node1", store="5e1f"),
        stub(CLAIM, "axolotl-node1-data"),
        stub(CLAIM, "axolotl-node2-data", network="axolotl", node="node2"),
        stub("Lease", "axolotl-registry"),
        stub("Secret", "axolotl-registry-backup"),
    ],
)
def test_what_an_earlier_chain_has_left_is_refused(namespace, left):
    assert left["metadata"]["name"] in refusal(RESTORE, *namespace(left))


def test_an_upgrade_restores_nothing_and_does_not_follow_a_failed_restore(namespace):
    assert render(RESTORE, "--is-upgrade", *namespace(stub("Service", "registry"))) == render(BACKUP)
    assert "an upgrade restores nothing" in refusal(RESTORE, "--is-upgrade", *namespace())


def test_a_restore_that_cannot_work_is_refused(namespace):
    assert "access to the cluster" in refusal(RESTORE)
    assert "the claim gone" in refusal(RESTORE, "--set=restore.disks={gone}", *namespace())
    assert "setup=move" in refusal({**RESTORE, "registry": {"keysSecret": "shared", "etcd": {"endpoints": ["etcd:2379"]}}})


def test_an_upgrade_keeps_the_read_token_although_its_values_lack_the_genesis(namespace):
    given = {"settings": {"rpc_token_file": "token"}}
    installed = by_name(render({**given, "genesis": "{}"}))["Secret", "settings"]

    upgraded = by_name(render(given, "--is-upgrade", *namespace(installed)))["Secret", "settings"]
    assert upgraded["data"] == installed["data"]
    assert "the gateway has no token" in refusal({}, "--is-upgrade", *namespace(installed))
