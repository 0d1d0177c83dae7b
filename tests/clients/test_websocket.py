"""An unmodified web3.py that does not block, over HTTP and over WebSocket; and what debuggers and explorers ask."""

import asyncio

import pytest
from eth_account import Account
from eth_utils import keccak
from hexbytes import HexBytes
from web3 import AsyncHTTPProvider, AsyncWeb3, WebSocketProvider

from chain import DEADLINE, NODES, URLS, fees, new_account, receipt, send

# Stores its input's first word in slot 0, and logs nothing but itself:
# PUSH0 CALLDATALOAD PUSH0 SSTORE PUSH0 PUSH0 LOG0 STOP, behind the code that returns it.
CREATION = "0x600880600a5f395ff3005f355f555f5fa000"


@pytest.fixture(scope="module")
def contract():
    w3 = NODES[0]
    owner = new_account(w3)
    done = receipt(w3, send(w3, owner, data=CREATION))
    assert done["status"] == 1
    return done["contractAddress"]


def run(steps):
    """Runs asynchronous steps, and fails when they take too long."""
    return asyncio.run(asyncio.wait_for(steps, DEADLINE))


def websocket(index):
    return AsyncWeb3(WebSocketProvider(URLS[index % len(URLS)].replace("http", "ws", 1)))


async def look_around(w3, contract):
    """The same calls, whatever the provider."""
    block = await w3.eth.get_block("latest", full_transactions=True)
    assert (await w3.eth.get_block(block["hash"]))["number"] == block["number"]
    assert await w3.eth.get_code(contract) == HexBytes(CREATION)[10:]
    call = {"to": contract, "data": "0x" + "00" * 31 + "07"}
    assert await w3.eth.estimate_gas(call) > 40_000
    found = await w3.eth.create_access_list(call)
    assert [HexBytes(key) for key in found["accessList"][0]["storageKeys"]] == [HexBytes("0x" + "00" * 32)]
    both = {"blockStateCalls": [{"calls": [call]}, {"calls": [call]}]}
    first, second = await w3.eth.simulate_v1(both, "latest")
    assert second["parentHash"] == first["hash"]
    assert [c["status"] for b in (first, second) for c in b["calls"]] == [1, 1]
    # Many at a time, answered in whatever order.
    counts = [w3.eth.get_transaction_count(Account.create().address) for _ in range(20)]
    assert set(await asyncio.gather(*counts)) == {0}


def test_the_asynchronous_http_provider(contract):
    async def steps():
        w3 = AsyncWeb3(AsyncHTTPProvider(URLS[0]))
        await look_around(w3, contract)
        await w3.provider.disconnect()

    run(steps())


def test_the_persistent_provider(contract):
    async def steps():
        async with websocket(0) as w3:
            await look_around(w3, contract)

    run(steps())


def test_subscriptions_report_each_event_once(contract):
    """Transactions go in at one node, and are followed at another."""
    sender = new_account(NODES[1])
    price = fees(NODES[1])

    async def steps():
        async with websocket(0) as w3:
            heads = await w3.eth.subscribe("newHeads")
            logs = await w3.eth.subscribe("logs", {"address": contract})
            hashes = await w3.eth.subscribe("newPendingTransactions")
            sent = []
            for nonce in range(5):
                tx = {"chainId": await w3.eth.chain_id, "to": contract, "value": 0, "gas": 100_000, **price}
                signed = sender.sign_transaction({**tx, "nonce": nonce})
                sent.append(NODES[1].eth.send_raw_transaction(signed.raw_transaction))
            seen = {heads: [], logs: [], hashes: []}
            async for message in w3.socket.process_subscriptions():
                seen[message["subscription"]].append(message["result"])
                # The hashes may begin with an earlier transaction: a follower polls its upstream for them.
                if len(seen[logs]) == 5 and sent[-1] in seen[hashes]:
                    break
            assert [log["transactionHash"] for log in seen[logs]] == sent
            assert [tx for tx in seen[hashes] if tx in sent] == sent
            numbers = [head["number"] for head in seen[heads]]
            assert numbers == list(range(numbers[0], numbers[0] + len(numbers)))
            assert await w3.eth.unsubscribe(logs) is True

    run(steps())


def test_traces_proofs_and_the_pool(contract):
    w3 = NODES[2 % len(NODES)]
    account = new_account(w3)
    done = receipt(w3, send(w3, account, to=contract, data="0x" + "00" * 31 + "09"))
    tracer = {"tracer": "callTracer", "tracerConfig": {"withLog": True}}
    trace = w3.geth.debug.trace_transaction(done["transactionHash"], tracer)
    assert trace["gasUsed"] == done["gasUsed"] and len(trace["logs"]) == 1
    (flat,) = w3.tracing.trace_transaction(done["transactionHash"])
    assert flat["transactionHash"] == done["transactionHash"]
    assert flat in w3.tracing.trace_block(done["blockNumber"])

    block = w3.eth.get_block(done["blockNumber"])
    proof = w3.eth.get_proof(contract, [0], done["blockNumber"])
    assert keccak(proof["accountProof"][0]) == bytes(block["stateRoot"])
    assert int.from_bytes(HexBytes(proof["storageProof"][0]["value"]), "big") == 9

    waiting = send(w3, account, nonce=5, to=account.address, gas=21_000)
    pool = w3.geth.txpool.content()
    assert HexBytes(pool["queued"][account.address]["5"]["hash"]) == waiting
    assert int(w3.geth.txpool.status()["queued"], 16) >= 1
