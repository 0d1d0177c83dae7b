"""The chart's followers as rendered, on their own and beside a chain."""

import re

import kubernetes_validate
import pytest
import yaml
from test_chart import (
    EVERYTHING,
    SCHEDULING,
    TEMPLATE,
    by_name,
    refusal,
    render,
    settings,
)
from test_manifests import (
    REPOSITORY,
    VERSIONS,
    environment,
    pod_templates,
    unrestricted,
)

MANUAL = (REPOSITORY / "docs" / "followers.md").read_text()
OF_MANUAL = yaml.safe_load(re.search(r"<!-- test: helm -->\n```yaml\n(.*?)```", MANUAL, re.DOTALL)[1])
OBJECTS = {
    ("Secret", "follower-settings"),
    ("StatefulSet", "followers"),
    ("Service", "followers"),
    ("NetworkPolicy", "followers"),
}
REQUIRED = {"follow": "http://gateway:8545", "genesis_hash": "0x" + "ab" * 32}


def followers(given=None, **values):
    """Returns the values of two followers with these settings besides the required ones."""
    return {"followers": {"replicas": 2, "settings": {**REQUIRED, **(given or {})}, **values}}


def test_the_values_of_the_manual_install_followers_and_nothing_else():
    objects = render(OF_MANUAL)
    assert by_name(objects).keys() == OBJECTS
    assert settings(objects, "followers") == {"log_format": "json", **OF_MANUAL["followers"]["settings"]}
    pod = pod_templates(objects)["followers"]["spec"]
    items = [{"key": key, "path": key} for key in ("ca.pem", "client_token", "token")]
    assert {"name": "files", "secret": {"secretName": "files", "defaultMode": 0o440, "items": items}} in pod["volumes"]
    assert {"name": "files", "mountPath": "/etc/axolotl/files", "readOnly": True} in pod["containers"][0]["volumeMounts"]


def test_followers_beside_a_chain_change_none_of_its_objects():
    chain, both = by_name(render(EVERYTHING)), by_name(render({**EVERYTHING, **followers()}))
    assert both.keys() - chain.keys() == OBJECTS
    assert {key: both[key] for key in chain} == chain


@pytest.mark.parametrize("values", [OF_MANUAL, {**EVERYTHING, **followers(podTemplate=TEMPLATE)}], ids=["manual", "everything"])
def test_followers_pass_the_strict_schemas_and_the_restricted_profile(values):
    objects = by_name(render(values))
    for key in OBJECTS:
        for version in VERSIONS:
            assert kubernetes_validate.validate(objects[key], version, strict=True) == version
    assert unrestricted(objects["StatefulSet", "followers"]["spec"]["template"]["spec"]) == []


def test_only_json_rpc_of_ready_followers_is_reachable():
    objects = by_name(render(OF_MANUAL))
    template = objects["StatefulSet", "followers"]["spec"]["template"]
    service, policy = objects["Service", "followers"]["spec"], objects["NetworkPolicy", "followers"]["spec"]
    assert service["selector"] == policy["podSelector"]["matchLabels"] == template["metadata"]["labels"]
    assert "publishNotReadyAddresses" not in service
    assert template["spec"]["containers"][0]["readinessProbe"]["httpGet"]["path"] == "/readyz"
    assert policy["ingress"] == [{"ports": [{"protocol": "TCP", "port": 8545}]}]
    assert ("NetworkPolicy", "followers") not in by_name(render({**OF_MANUAL, "networkPolicies": {"enabled": False}}))


def test_each_value_reaches_the_followers():
    own = followers(
        podTemplate=TEMPLATE,
        storage={"size": "1Ti", "className": "fast"},
        service={"type": "LoadBalancer", "annotations": {"internal": "true"}},
        resources={"limits": {"memory": "2Gi"}},
    )
    objects = by_name(render({**own, "ipv6": True}))
    workload, service = objects["StatefulSet", "followers"]["spec"], objects["Service", "followers"]
    claim, pod = workload["volumeClaimTemplates"][0]["spec"], workload["template"]["spec"]
    assert workload["replicas"] == 2
    assert (claim["storageClassName"], claim["resources"]["requests"]["storage"]) == ("fast", "1Ti")
    assert (service["spec"]["type"], service["metadata"]["annotations"]) == ("LoadBalancer", {"internal": "true"})
    assert pod["containers"][0]["resources"]["limits"] == {"memory": "2Gi"}
    assert {name: pod[name] for name in SCHEDULING} == SCHEDULING
    assert environment(workload["template"])["BIND_ADDR"] == "::"


def test_followers_inherit_the_top_level_settings_that_they_can_use():
    common = {"rpc_token_file": "token", "state_history": "1h", "data_budget": "9g", "node": {"sync": "full"}}
    own = {"follow_token_file": "token", "state_history": "all", "history_blocks": 100_000_000}
    objects = render({"settings": common, **followers(own)})
    found = settings(objects, "followers")
    assert found == {"log_format": "json", "rpc_token_file": "token", **REQUIRED, **own}
    assert isinstance(found["history_blocks"], int)
    assert settings(objects)["data_budget"] == "9g"


def test_a_changed_setting_restarts_the_followers():
    before, after = (pod_templates(render(values))["followers"] for values in (followers(), followers({"sync": "full"})))
    assert before["metadata"]["annotations"] != after["metadata"]["annotations"]


def test_followers_scaled_to_zero_keep_their_service():
    assert by_name(render(followers(replicas=0))).keys() >= OBJECTS


def test_values_of_an_earlier_release_get_the_same_defaults():
    # Null removes a default, as `helm upgrade --reuse-values` does with new ones.
    assert render({"followers": None}) == render()
    assert render(followers(only=None, storage=None, service=None, resources=None, podTemplate=None)) == render(followers())


@pytest.mark.parametrize(
    ("values", "named"),
    [
        ({"followers": {"replicas": 1}}, "followers.settings.follow is not set"),
        ({"followers": {"only": True}}, "followers.settings.follow is not set"),
        (followers({"genesis_hash": None}), "followers.settings.genesis_hash is not set"),
        (followers(only=True), "set followers.settings.rpc_token_file"),
        ({**followers(), "genesis": "{}", "settings": {"gateway_token_file": "token"}}, "set followers.settings.rpc_token_file"),
        (followers({"follow_ca_file": "/etc/axolotl/files/ca.pem"}), "filesSecret"),
        (followers({"rpc_port": 9545}), "followers.settings.rpc_port does not apply"),
        (followers({"data_dir": "/tmp"}), "followers.settings.data_dir is set by the chart"),
        (followers(storage={"limit": "1Ti"}), "limit"),
        ({**followers(only=True), "genesis": "{}"}, "but genesis is set"),
        ({**followers(only=True), "registry": {"keysSecret": "keys", "etcd": {"endpoints": ["etcd:2379"]}}}, "but registry.etcd"),
    ],
)
def test_a_mistake_is_named(values, named):
    assert named in refusal(values)
