"""Every method of the routing table gets the same answers, by HTTP, in a batch and over WebSocket."""

import json
import re
from contextlib import ExitStack
from functools import partial

import pytest
from content import STRANGER, UNKNOWN, WORD, content
from entry_points import (
    ADMITTED,
    OPEN,
    common_head,
    compare,
    exchange,
    posting,
    request,
    until,
)
from routing_table import READS, ROUTINGS, STATEFUL, TABLE, methods_routed, valid_params

from node import DEADLINE, dev_account, number, receipt, sign

# What a client may send by mistake, whatever the method.
WRONG_PARAMS = [None, [], [None], ["x"], [7], [{"x": 1}], [UNKNOWN, "x"], [STRANGER, "x"], [None] * 7, {"x": 1}]


def test_the_whole_routing_table_is_read():
    assert set(ROUTINGS) == set(re.findall(r'"([a-z0-9]+_\w+)"', TABLE))
    assert STATEFUL < set(ROUTINGS.values())


@pytest.mark.parametrize("method", READS)
def test_a_read_gets_the_same_answer(method):
    requests = [request(method, params, id) for id, params in enumerate(valid_params(method))]
    answers = OPEN[0].post(requests)["body"]
    assert all("result" in answer for answer in answers), "tests/conformance/methods.py needs parameters for it"

    with ExitStack() as stack:
        sockets = {one.name: stack.enter_context(one.socket()) for one in OPEN}

        def over_websocket(entry_point):
            return [exchange(sockets[entry_point.name], one) for one in requests]

        compare(method, posting([*requests, requests]) | {"over WebSocket": over_websocket})


@pytest.mark.parametrize("method", methods_routed("Signer"))
def test_the_signer_answers_alike_where_it_is_on_and_where_it_is_off(method):
    bodies = [request(method, params) for params in WRONG_PARAMS if isinstance(params, list)]
    compare("the signer", posting(bodies))
    compare(f"{method} without a signer", posting(bodies), ADMITTED)


@pytest.mark.parametrize("method", [method for method, routing in ROUTINGS.items() if routing != "Signer"])
def test_wrong_parameters_get_the_same_error(method):
    def refusal(entry_point, params):
        response = entry_point.post(request(method, params))
        # Some of these parameters are right for some methods.
        return response if "error" in response["body"] else "accepted"

    questions = {json.dumps(params): partial(refusal, params=params) for params in WRONG_PARAMS}
    compare(f"wrong parameters of {method}", questions)


def transfer(account, ahead=0, **fields):
    nonce = number("eth_getTransactionCount", account.address, "latest") + ahead
    return sign(account, 2, **{"nonce": nonce, "to": STRANGER, "gas": 21_000} | fields)


@pytest.mark.parametrize("method", methods_routed("Send", "SendAndWait"))
def test_a_transaction_is_accepted_or_refused_alike(method):
    sender = dev_account(5)
    for entry_point in OPEN:
        raw = transfer(sender)
        result = entry_point.call(method, raw)
        found = receipt(result["transactionHash"] if isinstance(result, dict) else result)
        assert result in (found, found["transactionHash"])
        assert OPEN[0].call("eth_getRawTransactionByHash", found["transactionHash"]) == raw

    refused = [
        transfer(sender, ahead=-1, value=1),
        transfer(sender, gas=20_999),
        transfer(sender, gas=2**30),
        transfer(sender, chainId=1),
        transfer(sender, value=10**24),
        transfer(sender, maxPriorityFeePerGas=10**12),
        transfer(sender, gas=16_000_000, data=b"\1" * 140_000),
        transfer(dev_account(31)),
        "0x",
        "0x02c0",
        "0x03c0",
    ]
    requests = [request(method, [raw], id) for id, raw in enumerate(refused)]
    assert all("error" in answer for answer in OPEN[0].post(requests)["body"])
    compare(method, posting([*requests, requests]))


def test_a_long_refusal_is_passed_on():
    raw = transfer(dev_account(5), value=2**200)
    compare("a long refusal", posting([request("eth_sendRawTransaction", [raw])]))


def test_a_transaction_that_is_awaited_in_vain_gets_the_same_error():
    def await_in_vain(entry_point):
        raw = transfer(dev_account(4), ahead=1 + OPEN.index(entry_point))
        answer = entry_point.post(request("eth_sendRawTransactionSync", [raw, 50]))["body"]
        return re.sub("0x[0-9a-f]{64}", "HASH", json.dumps(answer))

    compare("a transaction behind a nonce gap", {"a timeout of 50 ms": await_in_vain})


def emit():
    """Has a block made with logs, and returns its receipt once every entry point has that block."""
    raw = transfer(dev_account(5), to=content().emitter, data=WORD, gas=400_000)
    found = receipt(OPEN[0].call("eth_sendRawTransaction", raw))
    common_head(OPEN)
    return found


@pytest.mark.parametrize("install", [method for method in methods_routed("Filter") if method.startswith("eth_new")])
def test_a_filter_reports_the_same(install):
    params = [{"address": content().emitter}] if install == "eth_newFilter" else []
    common_head(OPEN)
    filters = {one.name: one.call(install, *params) for one in OPEN}
    found = emit()

    def reported(entry_point):
        """Returns what the filter reports about that transaction; other blocks come at any time."""
        subjects = [*found["logs"], found["blockHash"], found["transactionHash"]]
        poll = partial(entry_point.call, "eth_getFilterChanges", filters[entry_point.name])
        return until(f"a change at the {entry_point.name}", lambda: [change for change in poll() if change in subjects])

    answers = {one.name: reported(one) for one in OPEN}
    for method in ["eth_getFilterLogs", "eth_uninstallFilter", "eth_uninstallFilter", "eth_getFilterChanges"]:
        for one in OPEN:
            answers[one.name].append(one.post(request(method, [filters[one.name]]))["body"])

    compare(install, {"its whole life": lambda one: answers[one.name]})


@pytest.mark.parametrize(
    "params", [["newHeads"], ["logs", {}], ["newPendingTransactions"], ["newPendingTransactions", True]], ids=str
)
def test_a_subscription_reports_the_same(params):
    with ExitStack() as stack:
        sockets = {one.name: stack.enter_context(one.socket()) for one in OPEN}
        ids = {name: exchange(socket, request("eth_subscribe", params))["result"] for name, socket in sockets.items()}
        found = emit()

        answers = {}
        for name, socket in sockets.items():
            event = ""
            while found["blockHash"] not in event and found["transactionHash"] not in event:
                event = socket.recv(DEADLINE)
            ends = [exchange(socket, request("eth_unsubscribe", [ids[name]])) for _ in range(2)]
            answers[name] = [json.loads(event.replace(f'"{ids[name]}"', '"ID"')), *ends]

    compare(f"subscription to {params[0]}", {"its whole life": lambda one: answers[one.name]})


def test_a_wrong_subscription_gets_the_same_error():
    def subscribe(entry_point, params):
        with entry_point.socket() as socket:
            return exchange(socket, request("eth_subscribe", params)).get("error", "accepted")

    resumed = [["newHeads", {"blockHash": UNKNOWN}], ["logs", {}, {"blockHash": UNKNOWN}]]
    tried = [*WRONG_PARAMS, *resumed, ["syncing"], ["logs", {"topics": [7]}], ["transactionReceipts"]]
    compare("wrong subscriptions", {json.dumps(params): partial(subscribe, params=params) for params in tried})
