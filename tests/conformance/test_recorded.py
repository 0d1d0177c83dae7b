"""What tools ask that no package registry has: their requests, on our own transactions.

`tests/clients/recorded` has a file for each tool: where the requests come from, and each with its parameters and its answer:
`result` or the name of the members that the tool was given when it was recorded, `null`, or `error`. `$names` stand for what
`names` returns. Methods that nodes do not have are named in docs/ethereum-tools.md.
"""

import json
from pathlib import Path

import pytest

from content import REASON, SLOT, STRANGER, UNKNOWN, WORD, content
from definitions import fault
from methods import schema_of
from node import ask, call, dev_account, number, receipt, sign

ROOT = Path(__file__).parents[2]
FILES = sorted((ROOT / "tests/clients/recorded").glob("*.json"))
PAGE = (ROOT / "docs/ethereum-tools.md").read_text()
NO_SUCH_METHOD = -32601
SENDER = 8


def signed(to, data="0x"):
    account = dev_account(SENDER)
    nonce = number("eth_getTransactionCount", account.address, "pending")
    return sign(account, 2, nonce=nonce, to=to, data=data, gas=400_000)


def names(chain):
    """What the names in the files stand for."""
    block = chain.receipts[-1]
    return {
        "sender": chain.sender, "emitter": chain.emitter, "reverter": chain.reverter, "authority": chain.authority,
        "poor": "0x" + "33" * 20, "word": WORD, "slot": SLOT, "unknown": UNKNOWN, "reason": REASON, "creation": "0x5f5ff3",
        "created": chain.hashes[0], "type0": chain.hashes[2], "type1": chain.hashes[3], "type2": chain.hashes[5],
        "type4": chain.hashes[-1], "block": block["blockNumber"], "blockHash": block["blockHash"],
        "nonce": call("eth_getTransactionCount", chain.sender, "latest"),
        "used": call("eth_getRawTransactionByHash", chain.hashes[-2]),
        "filter": call("eth_newFilter", {"address": chain.emitter, "fromBlock": chain.receipts[0]["blockNumber"]}),
    }


def filled(value, known):
    """Parameters with values in the place of names."""
    if isinstance(value, dict):
        return {filled(name, known): filled(member, known) for name, member in value.items()}
    if isinstance(value, list):
        return [filled(item, known) for item in value]
    if isinstance(value, str) and value.startswith("$"):
        return signed(STRANGER) if value == "$raw" else known[value[1:]]
    return value


def difference(method, params, answer, expected, members):
    """What a tool would stumble over."""
    if expected == "error":
        error = answer.get("error", {})
        if error.get("code") == NO_SUCH_METHOD and f"`{method}`" not in PAGE:
            return "not answered, and docs/ethereum-tools.md does not say so"
        return None if isinstance(error.get("code"), int) and error.get("message") else f"no error, but {answer}"
    if "error" in answer:
        return str(answer["error"])
    result = answer["result"]
    wrong = fault({"type": "null"} if expected == "null" else schema_of(method, params), result)
    if wrong or expected not in members:
        return wrong
    if not result:
        return f"no {expected}"
    missing = set(members[expected].split()) - set(result[0] if isinstance(result, list) else result)
    return f"without {missing}" if missing else None


@pytest.mark.parametrize("file", FILES, ids=[file.stem for file in FILES])
def test_tools_are_answered(file):
    recorded, faults = json.loads(file.read_text()), []
    chain = content()
    known = names(chain)
    for method, params, expected in recorded["requests"]:
        if (method, expected) == ("eth_getFilterChanges", "log"):
            receipt(call("eth_sendRawTransaction", signed(chain.emitter, WORD)))
        answer = ask(method, *filled(params, known))
        wrong = difference(method, params, answer, expected, recorded["members"])
        if wrong:
            faults.append(f"{method}{params}: {wrong[:500]}")
    assert not faults, f"{len(faults)} of {len(recorded['requests'])}:\n" + "\n".join(faults)
