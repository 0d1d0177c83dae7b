"""Who gets which secret from the chart, and that a real chain is private unless it is declared public."""

import base64
import re
from typing import Any

import pytest
from test_chart import by_name, refusal, render, settings
from test_chart_followers import followers
from test_manifests import REPOSITORY, environment, pod_templates

FILES = "/etc/axolotl/files/"
REAL = {"genesis": '{"config": {"chainId": 4242}}', "filesSecret": "files"}
PRIVATE = {**REAL, "settings": {"rpc_token_file": FILES + "token"}}
REFERENCE = (REPOSITORY / "docs" / "configuration.md").read_text()


def file_settings(role: str) -> set[str]:
    """Returns the settings of a role that name a file and that the chart leaves to its user."""
    section = REFERENCE.partition(f"\n## {role}")[2].partition("\n## ")[0]
    names = {name.lower() for name in re.findall(r"^\| `(\w+_FILE)`", section, re.MULTILINE)}
    return names - {"join_token_file", "end_message_file", "kubernetes_pod_template_file", "store_ca_file", "store_cert_file", "store_key_file"}


def mounted_keys(template: Any) -> set[str] | None:
    """Returns the keys of filesSecret in a pod, or None if it has all of them."""
    secret = next((one["secret"] for one in template["spec"]["volumes"] if one["name"] == "files"), None)
    if secret is None:
        return set()
    return {item["key"] for item in secret["items"]} if secret.get("items") else None


def test_gateways_and_followers_mount_only_the_files_of_their_own_settings() -> None:
    every_file = {name: FILES + name for role in ("Node", "Registry", "Gateway") for name in file_settings(role)}
    assert "backup_password_file" in every_file

    templates = pod_templates(render({"filesSecret": "files", "settings": every_file, **followers()}))
    assert mounted_keys(templates["gateway"]) == file_settings("Gateway")
    assert mounted_keys(templates["followers"]) == file_settings("Node")
    assert mounted_keys(templates["registry"]) is None


@pytest.mark.parametrize(
    ("given", "keys"),
    [
        ({"backup_password_file": FILES + "password"}, set()),
        ({"node": {"rpc_token_file": FILES + "nodes", "tls_key_file": FILES + "key"}}, {"nodes"}),
        ({"node_env": f"SYNC=full,RPC_TOKEN_FILE={FILES}nodes"}, {"nodes"}),
        ({"registry": {"read_token_file": FILES + "read", "ca_file": FILES + "ca"}}, {"read"}),
        ({"tls_key_file": FILES + "of-nodes", "gateway": {"tls_key_file": FILES + "own"}}, {"own"}),
    ],
)
def test_the_gateway_gets_what_it_falls_back_on_and_no_more(given: Any, keys: set[str]) -> None:
    assert mounted_keys(pod_templates(render({"filesSecret": "files", "settings": given}))["gateway"]) == keys


@pytest.mark.parametrize(
    ("values", "named"),
    [
        (REAL, "the gateway has no token"),
        ({"filesClaim": "files", "settings": {"genesis_template_file": "/mnt/files/genesis.json"}}, "the gateway has no token"),
        ({**REAL, "settings": {"node": {"rpc_token_file": FILES + "token"}}}, "the gateway has no token"),
        ({**REAL, "settings": {"without": ["backup"]}}, "the gateway has no token"),
        ({**REAL, "settings": {"gateway_token_file": FILES + "token"}, "networkPolicies": {"enabled": False}}, "every pod"),
        ({**REAL, "settings": {**PRIVATE["settings"], "gateway": {"read_token_file": FILES + "read"}}}, "the gateway's read token"),
    ],
)
def test_an_open_site_is_refused_with_the_remedy(values: Any, named: str) -> None:
    message = refusal(values)
    assert named in message
    assert "settings.without={tokens}" in message


def test_registry_and_gateway_of_a_real_chain_share_a_new_read_token() -> None:
    objects = render(PRIVATE)
    for role in ("registry", "gateway"):
        assert settings(objects, role)["read_token_file"] == "/etc/axolotl/settings/read_token"

    first, second = (by_name(one)["Secret", "settings"]["data"]["read_token"] for one in (objects, render(PRIVATE)))
    assert len(base64.b64decode(first)) >= 32
    assert first != second


@pytest.mark.parametrize("genesis", ['{"config": {"chainId": 7777}}', '{"axolotl": {"developmentMode": true}}'])
def test_a_development_chain_stays_open(genesis: str) -> None:
    assert "read_token_file" not in settings(render({"genesis": genesis}))


def test_a_choice_is_a_variable_because_the_previous_release_stops_at_an_unknown_key() -> None:
    objects = render({**REAL, **followers()}, "--set=settings.without={tokens,backup}")
    for role, template in pod_templates(objects).items():
        assert environment(template)["WITHOUT"] == "tokens,backup"
        assert not settings(objects, role).keys() & {"without", "read_token_file"}
