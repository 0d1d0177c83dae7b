"""The manifests in deploy/kubernetes, and what the registry sends: strict schemas of three versions of Kubernetes, and the
restricted profile."""

import copy
import json
import os
import subprocess
from functools import cache
from pathlib import Path
from urllib.parse import urlsplit

import kubernetes_validate
import pytest
import yaml

REPOSITORY = Path(__file__).resolve().parents[2]
DEPLOY = REPOSITORY / "deploy" / "kubernetes"
DATA = DEPLOY / "data"
OF_TESTS = REPOSITORY / "tests" / "kubernetes" / "overlay"
OVERLAYS = [DEPLOY, *sorted((DEPLOY / "overlays").iterdir()), OF_TESTS]
# What the registry sends by itself: its unit tests compare these files with the code.
SENT = REPOSITORY / "registry" / "kubernetes" / "src" / "objects"
VERSIONS = ["1.25", "1.33", "1.37"]
NODE = {"app.kubernetes.io/name": "axolotl", "app.kubernetes.io/component": "node"}

each_overlay = pytest.mark.parametrize("overlay", OVERLAYS, ids=lambda path: path.name)


@cache
def render(directory):
    command = ["kubectl", "kustomize", str(directory)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stderr
    # What kustomize has to complain about, such as a deprecated field.
    assert not done.stderr, done.stderr
    objects = [one for one in yaml.safe_load_all(done.stdout) if one]
    assert objects
    return objects


def pod_templates(objects):
    workloads = [one for one in objects if one["kind"] in ("Deployment", "StatefulSet", "Job")]
    return {one["metadata"]["name"]: one["spec"]["template"] for one in workloads}


def environment(template):
    return {one["name"]: one.get("value") for one in template["spec"]["containers"][0]["env"]}


def unrestricted(pod):
    """What keeps a pod from the restricted profile, by the Pod Security Standards, and what this project adds to it."""
    faults = [name for name in ("hostNetwork", "hostPID", "hostIPC") if pod.get(name)]
    own = pod.get("securityContext", {})
    if own.get("seccompProfile", {}).get("type") not in ("RuntimeDefault", "Localhost"):
        faults.append("seccompProfile")
    allowed = {"configMap", "csi", "downwardAPI", "emptyDir", "ephemeral", "persistentVolumeClaim", "projected", "secret"}
    faults += [f"volume {one['name']}" for one in pod.get("volumes", []) if not allowed & one.keys()]
    for container in pod["containers"] + pod.get("initContainers", []):
        context = container.get("securityContext", {})
        capabilities = context.get("capabilities", {})
        expected = {
            "runAsNonRoot": context.get("runAsNonRoot", own.get("runAsNonRoot")) is True,
            "runAsUser": context.get("runAsUser", own.get("runAsUser")) != 0,
            "allowPrivilegeEscalation": context.get("allowPrivilegeEscalation") is False,
            "privileged": not context.get("privileged"),
            "capabilities": capabilities.get("drop") == ["ALL"] and not capabilities.get("add"),
            "hostPort": not any("hostPort" in port for port in container.get("ports", [])),
            "readOnlyRootFilesystem": context.get("readOnlyRootFilesystem") is True,
            "memory": "memory" in container.get("resources", {}).get("limits", {}),
        }
        faults += [f"{container['name']}: {name}" for name, holds in expected.items() if not holds]
    return faults


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize("overlay", [*OVERLAYS, DATA, OF_TESTS / "data"], ids=lambda path: str(path.relative_to(REPOSITORY)))
def test_objects_pass_the_strict_schemas(overlay, version):
    for one in render(overlay):
        assert kubernetes_validate.validate(one, version, strict=True) == version


@pytest.mark.parametrize("version", VERSIONS)
def test_what_the_registry_sends_passes_them_too(version):
    objects = {path.name: json.loads(path.read_text()) for path in SENT.glob("*.json")}
    # A change of some fields is no object.
    whole = {name: one for name, one in objects.items() if "kind" in one and one["kind"] != "DeleteOptions"}
    kinds = {one["kind"] for one in whole.values()}
    assert {"ConfigMap", "PersistentVolumeClaim", "Pod", "PodDisruptionBudget", "Secret"} <= kinds, SENT
    for name, one in whole.items():
        assert kubernetes_validate.validate(one, version, strict=True) == version, name
        if one["kind"] == "Pod":
            assert unrestricted(one["spec"]) == [], name


def test_a_misspelt_field_is_found():
    registry = next(one for one in render(DEPLOY / "base") if one["kind"] == "Deployment")
    wrong = copy.deepcopy(registry)
    wrong["spec"]["template"]["spec"]["containers"][0]["imagePolicy"] = "Always"
    for version in VERSIONS:
        with pytest.raises(kubernetes_validate.ValidationError):
            kubernetes_validate.validate(wrong, version, strict=True)


@each_overlay
def test_pods_keep_to_the_restricted_profile(overlay):
    templates = pod_templates(render(overlay))
    assert templates.keys() == {"gateway", "registry"}
    for name, template in templates.items():
        assert unrestricted(template["spec"]) == [], name
        # A service `gateway` makes a variable GATEWAY_PORT, which is a setting of the gateway.
        assert template["spec"]["enableServiceLinks"] is False, name


def test_the_namespace_enforces_the_restricted_profile():
    namespace = next(one for one in render(DATA) if one["kind"] == "Namespace")
    assert namespace["metadata"]["labels"]["pod-security.kubernetes.io/enforce"] == "restricted"


@each_overlay
def test_deleting_a_chain_deletes_no_data(overlay):
    """`kubectl delete -k` deletes what `apply -k` has made, and with a namespace all that is in it."""
    kinds = {one["kind"] for one in render(overlay)}
    assert not kinds & {"Namespace", "PersistentVolumeClaim", "Secret"}
    claims = {one["metadata"]["name"] for one in render(DATA) if one["kind"] == "PersistentVolumeClaim"}
    volumes = pod_templates(render(overlay))["registry"]["spec"]["volumes"]
    assert {one["persistentVolumeClaim"]["claimName"] for one in volumes} == claims


def test_a_pod_outside_of_the_profile_is_found():
    pod = copy.deepcopy(pod_templates(render(DEPLOY / "base"))["registry"]["spec"])
    pod["hostNetwork"] = True
    pod["volumes"].append({"name": "socket", "hostPath": {"path": "/run"}})
    pod["containers"][0]["securityContext"]["capabilities"]["drop"] = []
    assert unrestricted(pod) == ["hostNetwork", "volume socket", "registry: capabilities"]


@each_overlay
def test_services_and_policies_select_pods_that_there_are(overlay):
    objects = render(overlay)
    pods = [template["metadata"]["labels"] for template in pod_templates(objects).values()] + [NODE]
    selectors = {
        (one["kind"], one["metadata"]["name"]): one["spec"].get("selector") or one["spec"]["podSelector"]["matchLabels"]
        for one in objects
        if one["kind"] in ("Service", "NetworkPolicy")
    }
    assert len(selectors) == 6
    for name, selector in selectors.items():
        assert len([labels for labels in pods if selector.items() <= labels.items()]) == 1, name


@each_overlay
def test_nodes_reach_the_registry_by_tls(overlay):
    objects = render(overlay)
    registry = {one["kind"]: one["spec"] for one in objects if one["metadata"]["name"] == "registry" and "spec" in one}
    template = registry["Deployment"]["template"]
    url = urlsplit(environment(template)["NODE_REGISTRY_URL"])
    assert url.scheme == "https"
    assert environment(template)["TLS_PORT"] == str(url.port)
    listening = {one["name"]: one["containerPort"] for one in template["spec"]["containers"][0]["ports"]}
    offered = {one["port"]: listening[one["targetPort"]] for one in registry["Service"]["ports"]}
    assert offered[url.port] == url.port
    allowed = {one["port"] for rule in registry["NetworkPolicy"]["ingress"] for one in rule["ports"]}
    assert url.port in allowed


@each_overlay
def test_nodes_run_the_image_of_the_gateway(overlay):
    templates = pod_templates(render(overlay))
    image = templates["gateway"]["spec"]["containers"][0]["image"]
    assert environment(templates["registry"])["KUBERNETES_IMAGE"] == image


@each_overlay
def test_the_gateway_keeps_its_pin_on_a_volume(overlay):
    template = pod_templates(render(overlay))["gateway"]
    mounts = template["spec"]["containers"][0]["volumeMounts"]
    assert environment(template)["GATEWAY_DATA_DIR"] in {mount["mountPath"] for mount in mounts}


def test_the_pod_monitor_reads_all_pods(tmp_path):
    places = [os.path.relpath(DEPLOY / place, tmp_path.resolve()) for place in ("base", "components/pod-monitor")]
    text = yaml.safe_dump({"resources": places[:1], "components": places[1:]})
    (tmp_path / "kustomization.yaml").write_text(text)
    monitors = [one for one in render(tmp_path) if one["kind"] == "PodMonitor"]
    selected = {one["spec"]["selector"]["matchLabels"]["app.kubernetes.io/component"] for one in monitors}
    assert selected == {"follower", "gateway", "node", "registry"}
