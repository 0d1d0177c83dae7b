"""What the answers of all methods are made of, as JSON Schema.

Written after execution-apis and, for what it leaves open, after geth. Objects list all their members: one that is missing or
unknown is a fault.
"""

from jsonschema import Draft202012Validator
from jsonschema.exceptions import best_match

TEXT, BOOL, NULL, COUNT = ({"type": name} for name in ("string", "boolean", "null", "integer"))
RATIO = {"type": "number", "minimum": 0, "maximum": 1}


def text(pattern):
    return {"type": "string", "pattern": pattern}


def bytes_of(count):
    return text(f"^0x[0-9a-f]{{{2 * count}}}$")


def ref(name):
    return {"$ref": f"#/$defs/{name}"}


def many(items, **more):
    return {"type": "array", "items": items, **more}


def one_of(*schemas):
    return {"anyOf": list(schemas)}


def by_name(names, values):
    """An object whose members' names are data, too."""
    return {"type": "object", "propertyNames": names, "additionalProperties": values}


def record(members, optional=None):
    """An object with exactly these members, and perhaps the optional ones."""
    properties = members | (optional or {})
    return {"type": "object", "properties": properties, "required": list(members), "additionalProperties": False}


def named(names, schema):
    return dict.fromkeys(names.split(), schema)


QUANTITY = text("^0x(0|[1-9a-f][0-9a-f]{0,63})$")
DATA = text("^0x([0-9a-f]{2})*$")
# Nodes may write addresses with the checksum of EIP-55.
ADDRESS = text("^0x[0-9a-fA-F]{40}$")
HASH = bytes_of(32)
DECIMAL = text("^(0|[1-9][0-9]*)$")

ACCESS_LIST = many(record({"address": ADDRESS, "storageKeys": many(HASH)}))
AUTHORIZATION = record({"address": ADDRESS, **named("chainId nonce yParity r s", QUANTITY)})
SIGNED = {"hash": HASH, "input": DATA, **named("nonce gas value r s v", QUANTITY)}
FEES = named("maxFeePerGas maxPriorityFeePerGas", QUANTITY)
TYPED = {"accessList": ACCESS_LIST, **named("chainId yParity", QUANTITY)}
TO = {"to": one_of(ADDRESS, NULL)}
MINED = {"from": ADDRESS, "blockHash": HASH, **named("gasPrice blockNumber blockTimestamp transactionIndex", QUANTITY)}
WAITING = {"from": ADDRESS, "gasPrice": QUANTITY, **named("blockHash blockNumber transactionIndex", NULL)}


def transaction(place, optional=None):
    """A transaction of any type that the chain has, each with its own members."""
    kinds = {
        "0x0": (TO, {"chainId": QUANTITY, "gasPrice": QUANTITY}),
        "0x1": (TO | TYPED, {"gasPrice": QUANTITY}),
        "0x2": (TO | TYPED | FEES, {}),
        "0x4": (TYPED | FEES | {"to": ADDRESS, "authorizationList": many(AUTHORIZATION, minItems=1)}, {}),
    }
    of = lambda kind, members, more: record({"type": {"const": kind}} | SIGNED | members | place, more | (optional or {}))
    return {"oneOf": [of(kind, members, more) for kind, (members, more) in kinds.items()]}


LOG = record({
    "address": ADDRESS, "topics": many(HASH, maxItems=4), "data": DATA, "removed": {"const": False},
    **named("blockHash transactionHash", HASH),
    **named("blockNumber blockTimestamp transactionIndex logIndex", QUANTITY),
})
RECEIPT_MEMBERS = {
    "type": {"enum": ["0x0", "0x1", "0x2", "0x4"]}, "status": {"enum": ["0x0", "0x1"]}, "logs": many(ref("log")),
    "logsBloom": bytes_of(256), "from": ADDRESS, **named("to contractAddress", one_of(ADDRESS, NULL)),
    **named("transactionHash blockHash", HASH),
    **named("transactionIndex blockNumber cumulativeGasUsed gasUsed effectiveGasPrice", QUANTITY),
}
BESU_RECEIPT = {"revertReason": DATA}
RECEIPT = record(RECEIPT_MEMBERS, BESU_RECEIPT)
HEADER = {
    "miner": ADDRESS, "logsBloom": bytes_of(256), "extraData": DATA, "nonce": bytes_of(8),
    **named("hash parentHash sha3Uncles stateRoot transactionsRoot receiptsRoot mixHash withdrawalsRoot", HASH),
    **named("parentBeaconBlockRoot requestsHash", HASH),
    **named("number difficulty gasLimit gasUsed timestamp baseFeePerGas blobGasUsed excessBlobGas", QUANTITY),
}


def block(transactions):
    nothing = {"type": "array", "maxItems": 0}
    return record(HEADER | {"size": QUANTITY, "transactions": many(transactions), "uncles": nothing, "withdrawals": nothing})


PROOF = record({
    "address": ADDRESS, "accountProof": many(DATA), **named("balance nonce", QUANTITY), **named("codeHash storageHash", HASH),
    "storageProof": many(record({"key": one_of(HASH, QUANTITY), "value": QUANTITY, "proof": many(DATA)})),
})

# --- Traces ------------------------------------------------------------------------------------

STEPS = record({
    "gas": COUNT, "failed": BOOL, "returnValue": DATA,
    "structLogs": many(record(
        {**named("pc gas gasCost depth", COUNT), "op": TEXT},
        {"stack": many(QUANTITY), "memory": many(TEXT), "returnData": DATA, **named("refund memSize", COUNT),
         "storage": by_name(TEXT, TEXT), "error": TEXT},
    )),
})
CALL = record(
    {"type": text("^(CALL|CALLCODE|DELEGATECALL|STATICCALL|CREATE|CREATE2|SELFDESTRUCT)$"), "from": ADDRESS,
     "input": DATA, **named("gas gasUsed", QUANTITY)},
    {"to": ADDRESS, "value": QUANTITY, "output": DATA, "error": TEXT, "revertReason": TEXT, "calls": many(ref("call")),
     "logs": many(record({"address": ADDRESS, "topics": many(HASH), "data": DATA, "position": QUANTITY}, {"index": QUANTITY}))},
)
ACCOUNTS = by_name(ADDRESS, record(
    {}, {"balance": QUANTITY, "nonce": COUNT, "code": DATA, "codeHash": HASH, "storage": by_name(HASH, HASH)}
))
ACTION = one_of(
    record({"callType": TEXT, **named("from to", ADDRESS), **named("gas value", QUANTITY), "input": DATA}),
    record({"from": ADDRESS, **named("gas value", QUANTITY), "init": DATA}, {"creationMethod": TEXT}),
    record({**named("address refundAddress", ADDRESS), "balance": QUANTITY}),
)
OUTCOME = one_of(
    NULL, record({"gasUsed": QUANTITY, "output": DATA}), record({"gasUsed": QUANTITY, "address": ADDRESS, "code": DATA})
)


def flat(place, optional=None):
    return many(record(
        {"action": ACTION, "type": text("^(call|create|suicide)$"), "traceAddress": many(COUNT), "subtraces": COUNT} | place,
        {"result": OUTCOME, "error": TEXT} | (optional or {}),
    ))


FLAT = flat({**named("blockHash transactionHash", HASH), **named("blockNumber transactionPosition", COUNT)})
# Of a call that is no transaction.
FLAT_CALL = flat(named("transactionHash transactionPosition", NULL), {"blockHash": HASH, "blockNumber": COUNT})
DEFINITIONS = {"log": LOG, "receipt": RECEIPT, "transaction": transaction(MINED), "call": CALL}


def fault(schema, value):
    """Where and how a value differs from a schema; `None` when it does not."""
    error = best_match(Draft202012Validator(schema | {"$defs": DEFINITIONS}).iter_errors(value))
    return error and f"{error.json_path}: {error.message[:300]}"
