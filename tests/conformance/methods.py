"""Each method: the schema of its result, and calls with varied parameters."""

from content import REASON, SLOT, STRANGER, UNKNOWN, WORD
from definitions import *
from node import call, dev_account, number, sign


class Null(list):
    """Parameters to which the answer is `null`: nothing is known under them."""


TRANSACTION, RECEIPT_, LOG_ = ref("transaction"), ref("receipt"), ref("log")
PENDING = transaction(WAITING, {"blockTimestamp": NULL})
FILLED = one_of(
    record({"type": {"const": "0x2"}, "chainId": QUANTITY, "accessList": ACCESS_LIST} | SIGNED | TO | FEES,
           {"yParity": QUANTITY, "gasPrice": one_of(QUANTITY, NULL)}),
    record({"type": {"const": "0x0"}, "gasPrice": QUANTITY} | SIGNED | TO, {"chainId": QUANTITY}),
)
KEPT = record({"disabled": BOOL, "oldestBlock": QUANTITY}, {"deleteStrategy": record({"type": TEXT, "retentionBlocks": QUANTITY})})
FORK = record({
    "activationTime": COUNT, "chainId": QUANTITY, "forkId": bytes_of(4), "precompiles": by_name(TEXT, ADDRESS),
    "systemContracts": by_name(TEXT, ADDRESS), "blobSchedule": record(named("target max baseFeeUpdateFraction", COUNT)),
})
SIMULATED_CALL = record(
    {"returnData": DATA, "logs": many(LOG_), "status": {"enum": ["0x0", "0x1"]}, **named("gasUsed maxUsedGas", QUANTITY)},
    {"error": record({"code": COUNT, "message": TEXT}, {"data": DATA})},
)
SIMULATED = record(block(HASH)["properties"] | {"calls": many(SIMULATED_CALL)})
POOL = lambda schema: record(named("pending queued", schema))
TRACE = one_of(STEPS, ref("call"), record(named("pre post", ACCOUNTS)), ACCOUNTS, FLAT, FLAT_CALL)
DELTA = lambda value: one_of({"const": "="}, record({"+": value}), record({"-": value}), record({"*": record(named("from to", value))}))
STATE_DIFF = by_name(ADDRESS, record({**named("balance nonce", DELTA(QUANTITY)), "code": DELTA(DATA), "storage": by_name(HASH, DELTA(HASH))}))
REPLAYED = {"output": DATA, "trace": flat({}), "stateDiff": STATE_DIFF, "vmTrace": NULL}
OTS_BLOCK = {name: schema for name, schema in block(HASH)["properties"].items() if name != "transactions"}
OTS_BLOCK |= {"logsBloom": NULL, "transactionCount": COUNT}

# Methods by the schema of their results.
SCHEMAS = {
    **named("web3_clientVersion", text("^Axolotl/")),
    **named("net_version", DECIMAL),
    **named("net_listening eth_mining eth_uninstallFilter axolotl_approveChange ots_hasCode", BOOL),
    **named("rpc_modules", by_name(TEXT, TEXT)),
    **named("eth_accounts", many(ADDRESS)),
    **named("eth_coinbase", ADDRESS),
    **named("eth_syncing", one_of({"const": False}, record(named("startingBlock currentBlock highestBlock", QUANTITY)))),
    **named("eth_config", record({"current": FORK, **named("next last", one_of(FORK, NULL))})),
    **named("eth_capabilities", record({
        "head": record({"number": QUANTITY, "hash": HASH}), **named("state tx logs receipts blocks stateproofs", KEPT),
    })),
    **named("axolotl_status axolotl_getMembership axolotl_getCommitCertificate", {"type": "object", "minProperties": 1}),
    **named(
        "net_peerCount eth_chainId eth_blockNumber eth_hashrate eth_getBalance eth_getTransactionCount eth_estimateGas "
        "eth_gasPrice eth_maxPriorityFeePerGas eth_baseFee eth_blobBaseFee eth_getBlockTransactionCountByNumber "
        "eth_getBlockTransactionCountByHash eth_getUncleCountByBlockNumber eth_getUncleCountByBlockHash "
        "eth_newFilter eth_newBlockFilter eth_newPendingTransactionFilter",
        QUANTITY,
    ),
    **named("web3_sha3 eth_getStorageAt eth_sendRawTransaction", HASH),
    **named(
        "eth_getCode eth_call eth_getRawTransactionByHash eth_getRawTransactionByBlockNumberAndIndex "
        "eth_getRawTransactionByBlockHashAndIndex debug_getRawHeader debug_getRawBlock debug_getRawTransaction",
        DATA,
    ),
    **named("eth_getStorageValues", by_name(ADDRESS, many(HASH))),
    **named("eth_getProof", PROOF),
    **named("eth_createAccessList", record({"accessList": ACCESS_LIST, "gasUsed": QUANTITY}, {"error": TEXT})),
    **named("eth_fillTransaction", record({"raw": DATA, "tx": FILLED})),
    **named("eth_simulateV1", many(SIMULATED, minItems=1)),
    **named("eth_feeHistory", record(
        {"oldestBlock": QUANTITY, **named("baseFeePerGas baseFeePerBlobGas", many(QUANTITY)),
         **named("gasUsedRatio blobGasUsedRatio", many(RATIO))},
        {"reward": many(many(QUANTITY))},
    )),
    **named("eth_sendRawTransactionSync eth_getTransactionReceipt", RECEIPT_),
    **named("eth_getBlockReceipts", many(RECEIPT_)),
    **named("eth_getTransactionByHash", one_of(TRANSACTION, PENDING)),
    **named("eth_getTransactionByBlockNumberAndIndex eth_getTransactionByBlockHashAndIndex", TRANSACTION),
    **named("eth_getBlockByNumber eth_getBlockByHash", one_of(block(HASH), block(TRANSACTION))),
    **named("eth_getHeaderByNumber eth_getHeaderByHash erigon_getHeaderByNumber", record(HEADER)),
    **named("eth_getUncleByBlockNumberAndIndex eth_getUncleByBlockHashAndIndex", NULL),
    **named("eth_getLogs eth_getFilterLogs", many(LOG_)),
    **named("eth_getFilterChanges", one_of(many(LOG_), many(HASH))),
    **named("txpool_status", POOL(QUANTITY)),
    **named("txpool_content", POOL(by_name(ADDRESS, by_name(DECIMAL, PENDING)))),
    **named("txpool_besuPendingTransactions", many(PENDING)),
    **named("txpool_contentFrom", POOL(by_name(DECIMAL, PENDING))),
    **named("txpool_inspect", POOL(by_name(ADDRESS, by_name(DECIMAL, TEXT)))),
    **named("txpool_dropped", record({"reason": TEXT, "message": TEXT})),
    **named("txpool_waiting", record({"status": TEXT, "reason": TEXT}, {"expectedNonce": QUANTITY})),
    **named("debug_traceTransaction debug_traceCall", TRACE),
    **named("debug_traceBlockByNumber debug_traceBlockByHash", many(record({"txHash": HASH, "result": TRACE}))),
    **named("trace_transaction trace_block trace_filter", FLAT),
    **named("trace_call", record(REPLAYED)),
    **named("trace_replayBlockTransactions", many(record(REPLAYED | {"transactionHash": HASH}))),
    **named("trace_replayTransaction", record(REPLAYED | {"transactionHash": HASH})),
    **named("debug_getRawReceipts", many(DATA)),
    **named("debug_storageRangeAt", record({
        "storage": by_name(HASH, record({"key": one_of(HASH, NULL), "value": HASH})), "nextKey": one_of(HASH, NULL),
    })),
    **named("debug_accountRange", record({
        "root": TEXT, "accounts": by_name(TEXT, record(
            {"balance": DECIMAL, "nonce": COUNT, **named("root codeHash key", HASH)}, {"code": DATA},
        )),
    }, {"next": HASH})),
    **named("axolotl_getReceiptProof", {"type": "object", "required": ["version", "blocks", "headers"]}),
    **named("axolotl_getEpochRecords", {"type": "array"}),
    **named("debug_getBadBlocks", {"type": "array", "maxItems": 0}),
    **named("axolotl_poolTransactions", record({"total": QUANTITY, "transactions": many(record(
        {"transaction": PENDING, "status": {"enum": ["pending", "queued"]}, "reason": TEXT}, {"expectedNonce": QUANTITY},
    ))})),
    **named("axolotl_getTransactionsByAddress", record({"completeFrom": QUANTITY, "transactions": many(TRANSACTION)})),
    **named("ots_getApiLevel", {"const": 8}),
    **named("ots_getBlockDetails ots_getBlockDetailsByHash", record({
        "block": record(OTS_BLOCK), "issuance": record(named("blockReward uncleReward issuance", QUANTITY)), "totalFees": QUANTITY,
    })),
    **named("ots_getBlockTransactions", record({
        "fullblock": record(OTS_BLOCK | {"transactions": many(TRANSACTION)}),
        "receipts": many(record(RECEIPT_MEMBERS | named("logs logsBloom", NULL), BESU_RECEIPT)),
    })),
    **named("ots_searchTransactionsBefore ots_searchTransactionsAfter", record({
        "txs": many(TRANSACTION, minItems=1), "receipts": many(record(RECEIPT_MEMBERS | {"timestamp": COUNT}, BESU_RECEIPT)),
        **named("firstPage lastPage", BOOL),
    })),
    **named("ots_getTransactionBySenderAndNonce", HASH),
    **named("ots_getContractCreator", record({"hash": HASH, "creator": ADDRESS})),
    **named("ots_getTransactionError", DATA),
    **named("ots_getInternalOperations", many(record({"type": COUNT, "value": QUANTITY, **named("from to", ADDRESS)}))),
    **named("ots_traceTransaction", many(record({
        "type": TEXT, "depth": COUNT, "value": one_of(QUANTITY, NULL), **named("from to", ADDRESS), **named("input output", DATA),
    }), minItems=1)),
    **named("axolotl_sync", TEXT),
}


def schema_of(method, params):
    """The form of an answer. A replay that was not asked for the state's changes has null in their place."""
    if method.startswith("trace_replay") and "stateDiff" not in params[1]:
        replayed = record(REPLAYED | {"transactionHash": HASH, "stateDiff": NULL})
        return many(replayed) if method == "trace_replayBlockTransactions" else replayed
    return SCHEMAS[method]


def calls(chain):
    """Parameters by method, for a chain with `content`. Methods that are not here take none."""
    blocks = sorted({(found["blockNumber"], found["blockHash"]) for found in chain.receipts}, key=lambda pair: int(pair[0], 16))
    hashes, tags = [pair[1] for pair in blocks], ["latest", "safe", "finalized", "earliest", "pending", "0x0"]
    heights = [pair[0] for pair in blocks] + tags
    places = [(found["blockNumber"], found["blockHash"], found["transactionIndex"]) for found in chain.receipts]
    at = [*heights[:1], "latest", hashes[0], {"blockHash": hashes[-1]}, {"blockNumber": heights[0]}]
    accounts = [chain.sender, chain.emitter, chain.authority, STRANGER, "0x" + "00" * 20]
    transfer = {"from": chain.sender, "to": STRANGER, "value": "0x1"}
    creation = {"from": chain.sender, "input": "0x5f5ff3"}
    asked = [transfer, creation, chain.called, {"to": "0x" + "00" * 19 + "04", "data": WORD}]
    reverts = {"from": chain.sender, "to": chain.reverter, "data": REASON}
    tracers = [{}, {"disableStack": True}, *({"tracer": name} for name in ("callTracer", "prestateTracer", "flatCallTracer"))]
    tracers += [{"tracer": "callTracer", "tracerConfig": {"withLog": True}}]
    tracers += [{"tracer": "prestateTracer", "tracerConfig": {"diffMode": True}}]
    since = {"fromBlock": heights[0]}
    filters = [since, since | {"address": chain.emitter}, since | {"topics": [None, [WORD, UNKNOWN]]}, {"blockHash": hashes[0]}]
    opened = [call("eth_newFilter", since), call("eth_newBlockFilter"), call("eth_newPendingTransactionFilter")]
    closed = [call("eth_newBlockFilter")]
    fresh = dev_account(8)
    nonce = number("eth_getTransactionCount", fresh.address, "pending")
    raw = [sign(fresh, 2, nonce=nonce + i, to=STRANGER, gas=21_000) for i in range(2)]
    mined, both = [[tx] for tx in chain.hashes], {"blockStateCalls": [{"calls": [transfer, reverts]}, {"calls": [creation]}]}
    by_place = {"Number": [[n, i] for n, _, i in places], "Hash": [[h, i] for _, h, i in places]}
    found = {
        "web3_sha3": [["0x"], [WORD]],
        "axolotl_getCommitCertificate": [[], [heights[0]], Null(["0x0"])],
        "axolotl_approveChange": [[UNKNOWN, []]],
        # The request for the summary of the genesis.
        "axolotl_sync": [["Bg==", "conformance"]],
        "eth_getBalance": [[account, block] for account in accounts for block in at],
        "eth_getTransactionCount": [[account, block] for account in accounts for block in (*at, "pending")],
        "eth_getCode": [[account, block] for account in accounts for block in at],
        "eth_getStorageAt": [[account, slot, block] for account in accounts for slot in ("0x0", SLOT) for block in at],
        "eth_getStorageValues": [[{chain.emitter: [SLOT, UNKNOWN], STRANGER: [SLOT]}, block] for block in at],
        "eth_getProof": [[account, slots, block] for account in accounts for slots in ([], [SLOT, UNKNOWN]) for block in at],
        "eth_call": [[one, block] for one in asked for block in at] + [[chain.called, "latest", {chain.emitter: {"code": "0x"}}]],
        "eth_estimateGas": [[one] for one in asked] + [[transfer, "latest"]],
        "eth_createAccessList": [[one, "latest"] for one in (*asked, reverts)],
        "eth_fillTransaction": [[transfer], [creation], [transfer | {"gasPrice": "0xffffffffff"}]],
        "eth_simulateV1": [[both], [both | {"traceTransfers": True}, heights[0]]],
        "eth_feeHistory": [["0x4", "latest", [10, 50.5]], ["0x1", heights[0], []], [2, "latest"]],
        "eth_sendRawTransaction": [raw[:1]],
        "eth_sendRawTransactionSync": [raw[1:]],
        "eth_getTransactionByHash": [*mined, [chain.queued], Null([UNKNOWN])],
        "eth_getRawTransactionByHash": [*mined, [chain.queued], Null([UNKNOWN])],
        "eth_getTransactionReceipt": [*mined, Null([chain.queued]), Null([UNKNOWN])],
        "eth_getBlockByNumber": [*([block, full] for block in heights for full in (True, False)), Null(["0xffffffff", False])],
        "eth_getBlockByHash": [*([block, full] for block in hashes for full in (True, False)), Null([UNKNOWN, False])],
        "eth_getHeaderByNumber": [[block] for block in heights],
        "eth_getHeaderByHash": [*([block] for block in hashes), Null([UNKNOWN])],
        "eth_getBlockReceipts": [*([block] for block in (*heights, *hashes)), Null(["0xffffffff"])],
        "eth_getLogs": [[one] for one in filters],
        "eth_newFilter": [[one] for one in filters[:3]],
        "eth_newPendingTransactionFilter": [[], [True]],
        "eth_getFilterLogs": [opened[:1]],
        "eth_getFilterChanges": [[one] for one in opened],
        "eth_uninstallFilter": [closed, closed],
        "txpool_contentFrom": [[chain.waiting], [STRANGER]],
        "txpool_besuPendingTransactions": [[], [512]],
        "txpool_dropped": [Null([UNKNOWN])],
        "txpool_waiting": [Null([UNKNOWN])],
        "debug_traceTransaction": [[tx, options] for tx in chain.hashes for options in tracers],
        "debug_traceCall": [[one, "latest", options] for one in (*asked, reverts) for options in tracers],
        "debug_traceBlockByNumber": [[block, options] for block in heights[:2] for options in tracers],
        "debug_traceBlockByHash": [[block, options] for block in hashes[:2] for options in tracers],
        "trace_transaction": [*mined, Null([UNKNOWN])],
        "trace_block": [[block] for block in heights],
        "trace_call": [[one, ["trace", "stateDiff"], "latest"] for one in (*asked, reverts)],
        "trace_replayBlockTransactions": [[block, ["trace", "stateDiff"]] for block in heights],
        "trace_replayTransaction": [*([tx, ["trace", "stateDiff"]] for tx in chain.hashes), Null([UNKNOWN, ["trace"]])],
        "trace_filter": [[since], [since | {"toAddress": [chain.emitter], "count": 2}]],
        "debug_getRawTransaction": mined,
        "axolotl_getReceiptProof": [*mined, Null([UNKNOWN])],
        "debug_storageRangeAt": [[block, 0, chain.emitter, "0x", 9] for block in hashes],
        "debug_accountRange": [["latest", "0x", 2, False, True], ["latest"]],
        "axolotl_getTransactionsByAddress": [[chain.sender], [chain.emitter, {"limit": 2}]],
        "erigon_getHeaderByNumber": [["latest"], [int(heights[0], 16)]],
        "ots_hasCode": [[account, "latest"] for account in accounts],
        "ots_getBlockDetails": [[0], [int(heights[0], 16)], Null([2**32])],
        "ots_getBlockDetailsByHash": [hashes[:1], Null([UNKNOWN])],
        "ots_getBlockTransactions": [[int(block, 16), 0, 25] for block, _ in blocks],
        "ots_getTransactionBySenderAndNonce": [[chain.sender, 0], Null([STRANGER, 0])],
        "ots_getContractCreator": [[chain.emitter], Null([chain.authority])],
        **named("ots_searchTransactionsBefore ots_searchTransactionsAfter", [[chain.sender, 0, 25], [chain.emitter, 0, 1]]),
        **named("ots_getTransactionError ots_getInternalOperations ots_traceTransaction", mined),
    }
    for name, some in by_place.items():
        for kind in ("eth_getTransactionBy", "eth_getRawTransactionBy"):
            found[f"{kind}Block{name}AndIndex"] = some
        found[f"eth_getUncleByBlock{name}AndIndex"] = [Null(place) for place in some[:1]]
        known = heights if name == "Number" else hashes
        for method in (f"eth_getBlockTransactionCountBy{name}", f"eth_getUncleCountByBlock{name}"):
            found[method] = [[block] for block in known]
    for method in ("debug_getRawHeader", "debug_getRawBlock", "debug_getRawReceipts"):
        found[method] = [[block] for block in (*heights, *hashes)]
    return found
