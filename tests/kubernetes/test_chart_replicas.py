"""The Helm chart with registry replicas on etcd, as rendered."""

from urllib.parse import urlsplit

import kubernetes_validate
import pytest
from test_chart import EVERYTHING, by_name, refusal, render, settings
from test_manifests import VERSIONS, environment, pod_templates, unrestricted

ETCD = {"endpoints": ["etcd-0:2379", "[fd00::1]:2379"], "prefix": "chains/main", "tlsSecret": "etcd-client"}
REGISTRY = {"replicas": 3, "keysSecret": "shared", "etcd": ETCD}


def values(**etcd):
    return {"registry": {**REGISTRY, "etcd": {**ETCD, **etcd}}}


def secret_files(template):
    """Returns, for each variable that names a file in a Secret, the Secret and its key."""
    pod = template["spec"]
    secrets = {one["name"]: one["secret"]["secretName"] for one in pod["volumes"] if "secret" in one}
    mounts = {one["mountPath"]: secrets.get(one["name"]) for one in pod["containers"][0]["volumeMounts"]}
    paths = {name: value.rpartition("/") for name, value in environment(template).items() if name.endswith("_FILE")}
    return {name: (mounts[directory], key) for name, (directory, _, key) in paths.items()}


@pytest.mark.parametrize("setup", ["init", "move"])
def test_objects_pass_the_strict_schemas_and_the_restricted_profile(setup):
    objects = render({**EVERYTHING, "registry": EVERYTHING["registry"] | values(setup=setup)["registry"]})
    for one in objects:
        if one["kind"] in ("StatefulSet", "Job", "PodDisruptionBudget", "Service"):
            for version in VERSIONS:
                assert kubernetes_validate.validate(one, version, strict=True) == version
    templates = pod_templates(objects)
    assert templates.keys() == {"gateway", "registry", "store-setup"}
    for name, template in templates.items():
        assert unrestricted(template["spec"]) == [], name


def test_replicas_and_the_job_share_store_and_keys_and_the_gateway_gets_neither():
    objects = render(values())
    templates = pod_templates(objects)
    expected = {
        "AUTHORITY_KEY_FILE": ("shared", "authority_key"),
        "ADMIN_TOKEN_FILE": ("shared", "admin_token"),
        "STORE_CA_FILE": ("etcd-client", "ca.crt"),
        "STORE_CERT_FILE": ("etcd-client", "tls.crt"),
        "STORE_KEY_FILE": ("etcd-client", "tls.key"),
    }
    for name in ("registry", "store-setup"):
        assert environment(templates[name])["STORE_URL"] == "etcds://etcd-0:2379,[fd00::1]:2379/chains/main"
        assert expected.items() <= secret_files(templates[name]).items()
    assert settings(objects, "store-setup") == settings(objects)
    assert [one["name"] for one in templates["gateway"]["spec"]["volumes"]] == ["data", "settings"]
    plain = environment(pod_templates(render(values(tlsSecret="")))["registry"])
    assert plain["STORE_URL"].startswith("etcd://")
    assert "STORE_CA_FILE" not in plain


def test_clients_and_replicas_reach_each_replica_by_name():
    objects = by_name(render(values()))
    replicas = objects["StatefulSet", "registry"]["spec"]
    service = objects["Service", replicas["serviceName"]]["spec"]
    labels = replicas["template"]["metadata"]["labels"]
    assert (service["clusterIP"], service["publishNotReadyAddresses"], service["selector"]) == ("None", True, labels)
    own = environment(replicas["template"])
    # Kubernetes expands only variables that come earlier.
    assert list(own).index("POD_NAME") < list(own).index("REPLICA_URL")
    urls = [own["REPLICA_URL"].replace("$(POD_NAME)", f"registry-{number}") for number in range(replicas["replicas"])]
    assert urls[2] == f"https://registry-2.{replicas['serviceName']}.axolotl.svc:{own['TLS_PORT']}"
    assert own["NODE_REGISTRY_URL"].split(",") == [*urls, "https://registry:9443"]
    of_gateway = environment(objects["Deployment", "gateway"]["spec"]["template"])["REGISTRY_URL"]
    assert of_gateway.split(",") == [f"http://{urlsplit(url).hostname}:9090" for url in [*urls, "https://registry"]]

    policy = objects["NetworkPolicy", "registry"]["spec"]
    # No egress rules, so etcd may be anywhere.
    assert policy["policyTypes"] == ["Ingress"]
    (rule,) = policy["ingress"]
    assert rule["from"][0]["podSelector"]["matchLabels"].items() <= labels.items()
    assert {"protocol": "TCP", "port": int(own["TLS_PORT"])} in rule["ports"]


def test_replicas_have_their_own_hosts_and_volumes_and_leave_one_at_a_time():
    objects = by_name(render(values()))
    assert not {("Deployment", "registry"), ("PersistentVolumeClaim", "registry-data")} & objects.keys()
    replicas = objects["StatefulSet", "registry"]["spec"]
    assert [one["metadata"]["name"] for one in replicas["volumeClaimTemplates"]] == ["data"]
    assert "data" not in {one["name"] for one in replicas["template"]["spec"]["volumes"]}
    (spread,) = replicas["template"]["spec"]["topologySpreadConstraints"]
    assert (spread["topologyKey"], spread["whenUnsatisfiable"]) == ("kubernetes.io/hostname", "DoNotSchedule")
    assert spread["labelSelector"] == replicas["selector"]
    assert objects["PodDisruptionBudget", "registry"]["spec"] == {"maxUnavailable": 1, "selector": replicas["selector"]}


def test_only_an_install_creates_a_store():
    def hooks(objects):
        found = {key: one["metadata"].get("annotations", {}).get("helm.sh/hook") for key, one in objects.items()}
        return {key: hook for key, hook in found.items() if hook}

    both = [("Secret", "store-setup"), ("Job", "store-setup")]
    for setup, hook, arguments, volume in [
        ("init", "pre-install", "store init", {"emptyDir": {}}),
        ("recover", "pre-install,pre-upgrade", "store recover", {"emptyDir": {}}),
        ("move", "pre-install,pre-upgrade", "store move --to etcd", {"persistentVolumeClaim": {"claimName": "registry-data"}}),
    ]:
        objects = by_name(render(values(setup=setup)))
        assert hooks(objects) == dict.fromkeys(both, hook)
        pod = objects["Job", "store-setup"]["spec"]["template"]["spec"]
        assert pod["containers"][0]["args"] == arguments.split()
        assert pod["volumes"][0] == {"name": "data", **volume}
        # The release's other objects do not exist yet.
        assert {one["secret"]["secretName"] for one in pod["volumes"][1:]} == {"shared", "etcd-client", "store-setup"}
        assert "serviceAccountName" not in pod
    assert hooks(by_name(render(values(setup="none")))) == {}


@pytest.mark.parametrize(
    ("given", "named"),
    [
        ({"registry": {"replicas": 3}}, "set registry.etcd.endpoints"),
        ({"registry": {"replicas": 0}}, "replicas"),
        ({"registry": {"keysSecret": "shared"}}, "apply only with etcd"),
        ({"registry": {"etcd": ETCD}}, "needs registry.keysSecret"),
        (values(endpoints=["https://etcd:2379"]), "is not host:port"),
        (values(prefix=""), "prefix"),
        ({"settings": {"store_url": "etcd://etcd:2379/a"}}, "use registry.etcd"),
        ({**values(), "settings": {"authority_key_file": "key"}}, "use registry.keysSecret"),
    ],
)
def test_a_mistake_is_named(given, named):
    assert named in refusal(given)
