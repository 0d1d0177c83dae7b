"""The Helm chart as rendered: strict schemas, equivalence with the manifests, and what becomes of each value."""

import base64
import json
import re
import shutil
import subprocess
import tomllib

import kubernetes_validate
import pytest
import yaml
from test_manifests import (
    DATA,
    DEPLOY,
    REPOSITORY,
    VERSIONS,
    environment,
    pod_templates,
    unrestricted,
)
from test_manifests import render as kustomize

CHART = REPOSITORY / "deploy" / "helm" / "axolotl"
TESTS = REPOSITORY / "tests" / "kubernetes"
SCHEDULING = {
    "nodeSelector": {"pool": "chain"},
    "priorityClassName": "high",
    "runtimeClassName": "gvisor",
    "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "rack"}]}},
}
TOLERATION = {"key": "dedicated", "operator": "Exists"}
TEMPLATE = {
    "metadata": {"labels": {"team": "payments"}, "annotations": {"owner": "ops"}},
    "spec": {**SCHEDULING, "tolerations": [TOLERATION], "imagePullSecrets": [{"name": "own"}]},
}
EVERYTHING = {
    "imagePullSecrets": [{"name": "pull"}],
    "ipv6": True,
    "assignedUserIds": True,
    "filesSecret": "mine",
    "filesClaim": "large",
    "genesis": "{}",
    "settings": {"rpc_token_file": "/etc/axolotl/files/token", "read_token_file": "/etc/axolotl/files/read"},
    "nodes": {"podTemplate": TEMPLATE, "storage": {"className": "fast", "limit": "500Gi"}},
    "registry": {"podTemplate": TEMPLATE, "readZones": True, "storage": {"className": "fast"}},
    "gateway": {"podTemplate": TEMPLATE, "service": {"type": "LoadBalancer", "annotations": {"internal": "true"}}},
}
OF_CLUSTER = yaml.safe_load((TESTS / "helm-values.yaml").read_text())


def helm(*arguments, values=None):
    command = [TESTS / "helm.sh", *arguments, CHART, "--namespace=axolotl", "--kube-version=1.34.0", "--values=-"]
    return subprocess.run(command, input=json.dumps(values or {}), capture_output=True, text=True, timeout=100, check=False)


def render(values=None, *arguments):
    done = helm("template", *arguments, values=values)
    assert done.returncode == 0, done.stderr
    return [one for one in yaml.safe_load_all(done.stdout) if one]


def refusal(values, *arguments):
    done = helm("template", *arguments, values=values)
    assert done.returncode != 0, values
    return done.stderr


def by_name(objects):
    return {(one["kind"], one["metadata"]["name"]): one for one in objects}


def mounted(objects, role, variable):
    """Returns the content of the file that a variable of a Deployment names."""
    template = pod_templates(objects)[role]
    directory, _, name = environment(template)[variable].rpartition("/")
    mounts = {one["mountPath"]: one["name"] for one in template["spec"]["containers"][0]["volumeMounts"]}
    volume = next(one for one in template["spec"]["volumes"] if one["name"] == mounts[directory])
    return base64.b64decode(by_name(objects)["Secret", volume["secret"]["secretName"]]["data"][name]).decode()


def settings(objects, role="registry"):
    return tomllib.loads(mounted(objects, role, "AXOLOTL_CONFIG"))


def test_the_chart_passes_lint_and_has_the_version_of_the_program():
    done = helm("lint", "--strict")
    assert done.returncode == 0, done.stdout + done.stderr
    version = tomllib.loads((REPOSITORY / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    assert environment(pod_templates(render())["registry"])["KUBERNETES_IMAGE"] == f"axolotl-node:{version}"


@pytest.mark.parametrize("values", [{}, EVERYTHING, OF_CLUSTER], ids=["default", "everything", "cluster"])
def test_objects_pass_the_strict_schemas_and_the_restricted_profile(values):
    objects = render(values)
    for one in objects:
        for version in VERSIONS:
            assert kubernetes_validate.validate(one, version, strict=True) == version
    for name, template in pod_templates(objects).items():
        assert unrestricted(template["spec"]) == [], name


def test_the_chart_equals_the_manifests():
    chart = by_name(render({"images": {"node": {"tag": "latest"}, "registry": {"tag": "latest"}}}))
    manifests = by_name([*kustomize(DEPLOY), *kustomize(DATA)])
    assert manifests.keys() - chart.keys() == {("Namespace", "axolotl")}
    assert chart.keys() - manifests.keys() == {("Secret", "settings"), ("Secret", "registry-templates")}
    assert chart["Service", "gateway"]["spec"].pop("type") == "ClusterIP"
    for key in chart.keys() & manifests.keys():
        ours, theirs = ({name: value for name, value in side[key].items() if name != "metadata"} for side in (chart, manifests))
        if key[0] == "Deployment":
            ours, theirs = without_settings(ours), without_settings(theirs)
        assert ours == theirs, key
    for role, template in pod_templates(manifests.values()).items():
        given = {name.upper(): value for name, value in settings(chart.values(), role).items()}
        given |= environment(pod_templates(chart.values())[role])
        # The chart leaves GENESIS_NODES at its default.
        assert environment(template).items() - given.items() <= {("GENESIS_NODES", "4")}


def without_settings(deployment):
    """Returns a copy of a Deployment without the fields that carry its settings."""
    deployment = json.loads(json.dumps(deployment))
    template = deployment["spec"]["template"]
    template["metadata"].pop("annotations", None)
    pod, container = template["spec"], template["spec"]["containers"][0]
    del container["env"]
    for owner, field in [(pod, "volumes"), (container, "volumeMounts")]:
        owner[field] = [one for one in owner[field] if one["name"] == "data"]
    pod["securityContext"] = {"fsGroup": 65532, "fsGroupChangePolicy": "OnRootMismatch", **pod["securityContext"]}
    for probe in ("readinessProbe", "livenessProbe"):
        container[probe]["httpGet"].setdefault("scheme", "HTTP")
    return deployment


@pytest.mark.parametrize(("delay", "grace"), [(0, 15), (5, 15), (120, 130)])
def test_a_gateway_is_not_killed_within_its_stop_delay(delay, grace):
    templates = pod_templates(render({"gateway": {"stopDelaySeconds": delay}}))
    assert environment(templates["gateway"])["GATEWAY_STOP_DELAY"] == f"{delay}s"
    assert templates["gateway"]["spec"]["terminationGracePeriodSeconds"] == grace
    assert templates["registry"]["spec"]["terminationGracePeriodSeconds"] == 15


def test_uninstalling_keeps_the_claim():
    claim = by_name(render())["PersistentVolumeClaim", "registry-data"]
    assert claim["metadata"]["annotations"] == {"helm.sh/resource-policy": "keep"}
    objects = render({"registry": {"storage": {"existingClaim": "mine"}}})
    assert "PersistentVolumeClaim" not in {one["kind"] for one in objects}
    assert pod_templates(objects)["registry"]["spec"]["volumes"][0]["persistentVolumeClaim"] == {"claimName": "mine"}


def test_settings_keep_their_values_and_types():
    given = {
        "log_format": "text",
        "rust_log": 'a "b" \\ <c> $(d) é\n',
        "approved_keys": ["a", "b"],
        "registry": {"max_nodes": 12, "node_disk": "9007199254740993"},
        "gateway": {"flag": False},
        "node": {"history_blocks": 100_000_000, "numbers": [0, 2_000_000]},
    }
    objects = render({"settings": {**given, "node_cpus": 0.5, "unset": None}}, "--set=settings.min_nodes=3")
    for role in ("registry", "gateway"):
        # As JSON, in which 12.0 differs from 12.
        expected = {**given, "node_cpus": "0.5", "min_nodes": 3}
        assert json.dumps(settings(objects, role), sort_keys=True) == json.dumps(expected, sort_keys=True)


def test_no_variable_overrides_a_setting_silently():
    variables = {name for template in pod_templates(render(EVERYTHING)).values() for name in environment(template)}
    # Those of the images.
    variables |= {"BIND_ADDR", "DATA_DIR", "JOIN_TOKEN_FILE"}
    for key in map(str.lower, variables):
        assert f"settings.{key} is set by the chart" in refusal({**EVERYTHING, "settings": {key: "mine"}})
    message = refusal({"settings": {"registry": {"kubernetes_storage_size": "1Gi"}}})
    assert "settings.registry.kubernetes_storage_size is set by the chart; remove it and use nodes.storage.size" in message


@pytest.mark.parametrize(
    ("values", "named"),
    [
        ({"setings": {}}, "setings"),
        ({"nodes": {"storage": {"class": "fast"}}}, "class"),
        ({"nodes": {"spares": 17}}, "spares"),
        ({"nodes": {"storage": {"limit": "500 GB"}}}, "limit"),
        ({"nodes": {"podTemplate": {"spec": {"hostNetwork": True}}}}, "hostNetwork"),
        ({"gateway": {"podTemplate": {"spec": {"tolerations": [{"efect": "NoSchedule"}]}}}}, "efect"),
        ({"gateway": {"podTemplate": {"metadata": {"labels": {"app.kubernetes.io/name": "x"}}}}}, "is set by the chart"),
        ({"settings": {"RECOVERY_TRUST": "byzantine"}}, "RECOVERY_TRUST"),
        ({"settings": {"nodes": {"state_history": "all"}}}, "nodes"),
        ({"settings": {"node_disk": 9007199254740993}}, "put the value in quotes"),
        ({"settings": {"rpc_token_file": "/etc/axolotl/files/token"}}, "filesSecret"),
        ({"settings": {"bind_addr": "::"}}, "remove it and use ipv6"),
        ({"assignedUserIds": "false"}, "assignedUserIds"),
        ({"genesis": ""}, "genesis is empty"),
        ({"genesis": "x" * 750_001}, "filesClaim"),
        ({"settings": {"genesis_template_file": "/mnt/files/genesis.json"}}, "filesClaim"),
        ({"settings": {"backup_url": "/mnt/files/backup"}}, "filesClaim"),
        ({"filesClaim": "large", "settings": {"backup_url": "/data/backup"}}, "/mnt/files"),
        ({"settings": {"backup_url": "s3://bucket"}}, "backup_password_file"),
        ({"restore": {"acceptDataLoss": True}}, "restore.source is empty"),
    ],
)
def test_a_mistake_is_named(values, named):
    assert named in refusal(values)


def test_spares_reach_the_registry():
    for values, expected in [({}, "0"), ({"nodes": {"spares": 2}}, "2")]:
        assert environment(pod_templates(render(values))["registry"])["SPARE_NODES"] == expected


def test_pod_templates_reach_each_role():
    objects = render(EVERYTHING)
    secrets = [{"name": "pull"}, {"name": "own"}]
    of_nodes = json.loads(mounted(objects, "registry", "KUBERNETES_POD_TEMPLATE_FILE"))
    assert of_nodes == {**TEMPLATE, "spec": {**TEMPLATE["spec"], "imagePullSecrets": secrets}}
    for role, template in pod_templates(objects).items():
        labels = {"team": "payments", "app.kubernetes.io/name": "axolotl", "app.kubernetes.io/component": role}
        assert template["metadata"]["labels"] == labels
        assert template["metadata"]["annotations"]["owner"] == "ops"
        pod = template["spec"]
        assert {name: pod[name] for name in SCHEDULING} == SCHEDULING
        assert pod["imagePullSecrets"] == secrets
        assert (pod["tolerations"][0], len(pod["tolerations"])) == (TOLERATION, 3)
        files = next(one["secret"] for one in pod["volumes"] if one["name"] == "files")
        assert (files["secretName"], files["defaultMode"]) == ("mine", 0o440)
        assert {"name": "files", "mountPath": "/etc/axolotl/files", "readOnly": True} in pod["containers"][0]["volumeMounts"]


def test_a_genesis_arrives_unchanged(tmp_path):
    text = '{"alloc": {"0x01": {"balance": 1000000000000000000001}}, "name": "{{ x }}"}\r\n'
    (tmp_path / "genesis.json").write_bytes(text.encode())
    objects = render({"settings": {"without": ["tokens"]}}, f"--set-file=genesis={tmp_path}/genesis.json")
    assert mounted(objects, "registry", "GENESIS_TEMPLATE_FILE") == text


def test_a_digest_pins_the_image_of_gateway_and_nodes():
    digest = "sha256:" + "ab" * 32
    templates = pod_templates(render({"images": {"node": {"repository": "images.example/node", "digest": digest}}}))
    assert templates["gateway"]["spec"]["containers"][0]["image"] == f"images.example/node@{digest}"
    assert environment(templates["registry"])["KUBERNETES_IMAGE"] == f"images.example/node@{digest}"


@pytest.mark.parametrize(
    ("given", "scheme"),
    [
        ({"tls_cert_file": "cert.pem"}, "HTTPS"),
        ({"gateway": {"tls_cert_file": "cert.pem"}}, "HTTPS"),
        ({"node": {"tls_cert_file": "cert.pem"}}, "HTTP"),
    ],
)
def test_the_probes_of_the_gateway_follow_tls(given, scheme):
    container = pod_templates(render({"settings": given}))["gateway"]["spec"]["containers"][0]
    assert [container[probe]["httpGet"]["scheme"] for probe in ("readinessProbe", "livenessProbe")] == [scheme, scheme]


def test_a_change_restarts_the_pods_that_read_it():
    def checksums(values):
        return {(role, one["metadata"]["annotations"]["checksum/settings"]) for role, one in pod_templates(render(values)).items()}

    before = checksums({})
    assert {role for role, _ in checksums({"settings": {"max_nodes": 5}}) - before} == {"gateway", "registry"}
    assert {role for role, _ in checksums({"nodes": {"podTemplate": TEMPLATE}}) - before} == {"registry"}


def test_ipv6_reaches_every_listener():
    templates = pod_templates(render({"ipv6": True, "registry": {"service": {"clusterIP": "fd00::a"}}}))
    registry, gateway = environment(templates["registry"]), environment(templates["gateway"])
    assert (registry["BIND_ADDR"], registry["TLS_BIND_ADDR"], gateway["BIND_ADDR"]) == ("::", "::", "::")
    assert (registry["NODE_REGISTRY_URL"], gateway["REGISTRY_URL"]) == ("https://[fd00::a]:9443", "http://[fd00::a]:9090")


def test_values_of_an_earlier_release_keep_listeners_and_ids():
    # Null removes a default, as `helm upgrade --reuse-values` does with new ones.
    objects = render({"ipv6": None, "assignedUserIds": None, "settings": {"tls_bind_addr": "::"}})
    assert settings(objects)["tls_bind_addr"] == "::"
    for template in pod_templates(objects).values():
        assert not environment(template).keys() & {"BIND_ADDR", "TLS_BIND_ADDR", "KUBERNETES_ASSIGNED_USER_IDS"}
        assert [template["spec"]["securityContext"][name] for name in ("runAsUser", "runAsGroup", "fsGroup")] == [65532] * 3


def test_no_pod_names_the_ids_that_the_cluster_assigns():
    registry = {"keysSecret": "shared", "etcd": {"endpoints": ["etcd:2379"]}}
    templates = pod_templates(render({"assignedUserIds": True, "registry": registry}))
    expected = {"runAsNonRoot": True, "fsGroupChangePolicy": "OnRootMismatch", "seccompProfile": {"type": "RuntimeDefault"}}
    for name in ("gateway", "registry", "store-setup"):
        assert templates[name]["spec"]["securityContext"] == expected, name
    assert environment(templates["registry"])["KUBERNETES_ASSIGNED_USER_IDS"] == "true"


@pytest.mark.parametrize(("name", "enabled"), [("axolotl", True), ("axolotl", False), ("chain", True), ("chain", False)])
def test_as_a_dependency_it_renders_the_same_objects_or_none(tmp_path, name, enabled):
    shutil.copytree(CHART, tmp_path / "charts" / "axolotl")
    alias = {} if name == "axolotl" else {"alias": name}
    dependency = {"name": "axolotl", "version": "*", "condition": f"{name}.enabled", **alias}
    parent = {"apiVersion": "v2", "name": "parent", "version": "1.0.0", "appVersion": "9.9.9", "dependencies": [dependency]}
    (tmp_path / "Chart.yaml").write_text(json.dumps(parent))
    own = EVERYTHING if alias else {}
    values = {name: {**own, "enabled": enabled}, "global": {"imagePullSecrets": ["theirs"]}}
    (tmp_path / "values.yaml").write_text(json.dumps(values))
    command = [TESTS / "helm.sh", "template", tmp_path, "--namespace=axolotl", "--kube-version=1.34.0"]
    rendered = subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=100, check=True).stdout
    assert by_name(one for one in yaml.safe_load_all(rendered) if one) == (by_name(render(own)) if enabled else {})


def test_named_templates_have_the_prefix_of_the_chart():
    # A parent chart and all its dependencies share these names.
    names = [name for path in (CHART / "templates").iterdir() for name in re.findall(r'define "(.*?)"', path.read_text())]
    assert {name.partition(".")[0] for name in names} == {"axolotl"}
