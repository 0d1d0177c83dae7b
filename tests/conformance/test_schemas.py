"""Every method that docs/json-rpc.md lists answers by its schema, and the schemas notice what is wrong."""

import re
from pathlib import Path

import pytest

from content import content
from definitions import fault
from methods import SCHEMAS, Null, calls
from node import Refused, call

PAGE = Path(__file__).parents[2] / "docs/json-rpc.md"
# Answered over WebSocket only, by test_notifications.py.
SUBSCRIPTIONS = {"eth_subscribe", "eth_unsubscribe"}


def listed():
    """Methods of the page's tables that are supported."""
    rows = (line.split("|") for line in PAGE.read_text().splitlines() if line.startswith("| `"))
    return {name for row in rows if row[2].strip() != "none" for name in re.findall("`([a-z0-9]+_[A-Za-z0-9]+)`", row[1])}


def test_each_listed_method_has_a_schema():
    assert listed() - SUBSCRIPTIONS == set(SCHEMAS)


def test_every_answer_has_its_form():
    parameters, faults, count = calls(content()), [], 0
    assert not set(parameters) - set(SCHEMAS)
    for method, schema in SCHEMAS.items():
        for params in parameters.get(method, [[]]):
            count += 1
            try:
                result = call(method, *params)
            except Refused as refused:
                faults.append(f"{method}{params}: {refused}")
                continue
            expected = {"type": "null"} if isinstance(params, Null) else schema
            wrong = fault(expected, result)
            if wrong:
                faults.append(f"{method}{params}: {wrong}")
    print(f"{count} calls of {len(SCHEMAS)} methods")
    assert not faults, f"{len(faults)} faults:\n" + "\n".join(fault[:600] for fault in faults)


# --- The schemas bite --------------------------------------------------------------------------

HASH, ADDRESS = "0x" + "ab" * 32, "0x" + "cd" * 20
LOG = {
    "address": ADDRESS, "topics": [HASH], "data": "0x", "blockHash": HASH, "blockNumber": "0x1", "blockTimestamp": "0x5",
    "transactionHash": HASH, "transactionIndex": "0x0", "logIndex": "0x0", "removed": False,
}
RECEIPT = {
    "type": "0x2", "status": "0x1", "cumulativeGasUsed": "0x5208", "logs": [LOG], "logsBloom": "0x" + "00" * 256,
    "transactionHash": HASH, "transactionIndex": "0x0", "blockHash": HASH, "blockNumber": "0x1", "gasUsed": "0x5208",
    "effectiveGasPrice": "0x7", "from": ADDRESS, "to": ADDRESS, "contractAddress": None,
}
TRANSACTION = {
    "type": "0x2", "hash": HASH, "nonce": "0x0", "gas": "0x5208", "value": "0x0", "input": "0x", "to": ADDRESS, "r": "0x1",
    "s": "0x1", "v": "0x0", "yParity": "0x0", "chainId": "0x1e61", "accessList": [{"address": ADDRESS, "storageKeys": [HASH]}],
    "maxFeePerGas": "0x7", "maxPriorityFeePerGas": "0x1", "gasPrice": "0x7", "from": ADDRESS, "blockHash": HASH,
    "blockNumber": "0x1", "blockTimestamp": "0x5", "transactionIndex": "0x0",
}
SAMPLES = {"eth_getTransactionReceipt": RECEIPT, "eth_getTransactionByHash": TRANSACTION, "eth_getLogs": [LOG]}


def mutants(value):
    """The value with one thing wrong, in every place: a member dropped or too many, a leading zero, another type."""
    if isinstance(value, dict):
        for name, member in value.items():
            rest = {other: value[other] for other in value if other != name}
            yield f"without {name}", rest
            yield from ((f"{name}: {what}", value | {name: mutant}) for what, mutant in mutants(member))
        yield "one member more", value | {"extra": None}
    elif isinstance(value, list):
        yield "an object for a list", {}
        for index, item in enumerate(value):
            yield from ((f"[{index}]: {what}", [*value[:index], mutant, *value[index + 1:]]) for what, mutant in mutants(item))
    elif isinstance(value, str):
        yield "a number for a text", 1
        yield "a leading zero", "0x0" + value[2:]
        yield "no prefix", value[2:]
    elif value is None:
        yield "a text for null", ""
    else:
        yield "a text for a truth value", "false"


@pytest.mark.parametrize("method", SAMPLES)
def test_schemas_notice_every_mutant(method):
    sample, schema = SAMPLES[method], SCHEMAS[method]
    assert fault(schema, sample) is None
    missed = [what for what, mutant in mutants(sample) if fault(schema, mutant) is None]
    assert not missed
