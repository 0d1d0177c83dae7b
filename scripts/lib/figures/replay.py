"""Speed and memory of `genesis import --from-rpc` where it executes the old blocks, against a stand-in for a default Besu node."""

import hashlib
import json
import threading
import time
from collections.abc import Iterator
from typing import Any

from .chain import Chain
from .client import require
from .migration import BLOCK_TRANSACTIONS, OldNode, measured_import, word

SENDER, TOKEN, SUPPLY = "0x" + "11" * 20, "0x" + "22" * 20, 10**18
TRANSFER_TOPIC = "ddf252ad1be2c89b69c2b068fc378daa952ba7f163c4a11628f55a4df523b3ef"
# ERC-20's `transfer` with its event. A holder's address is its slot, because Python's library has no Keccak.
CODE = f"0x60243580335403335560043581815401815590600052337f{TRANSFER_TOPIC}60206000a300"
# Under Istanbul, without call data and the recipient's SSTORE.
TRANSFER_GAS = 21_000 + 8_413
GENESIS = {"config": {"chainId": 4242, "istanbulBlock": 0, "qbft": {}}, "gasLimit": hex(20_000_000),
           "alloc": {TOKEN: {"balance": "0x0", "code": CODE, "storage": {word(int(SENDER, 16)): word(SUPPLY)}}}}


def holder(number: int) -> str:
    return hashlib.blake2b(number.to_bytes(8, "big"), digest_size=20).hexdigest()


class TokenNode(OldNode):
    """Transaction n sends one token to holder n modulo `holders`. It has only the `eth` API."""

    def __init__(self, holders: int) -> None:
        super().__init__(0, word(0), "")
        self.holders = holders
        self.first_call: dict[str, float] = {}

    def transfers(self) -> int:
        return self.blocks * BLOCK_TRANSACTIONS

    def grow(self, chain: Chain, blocks: int) -> None:
        """Moves the head, and takes its state root from an import of that state. Every holder has the same balance there."""
        self.blocks, self.first_call = blocks, {}
        with (chain.directory / "state.json").open("w") as dump:
            dump.write(f'{{"{SENDER}":{{"nonce":{self.transfers()}}},"{TOKEN}":{{"code":"{CODE}","storage":{{')
            dump.writelines(f'"0x{holder(number)}":"{self.transfers() // self.holders:#x}",' for number in range(self.holders))
            dump.write(f'"{SENDER}":"{SUPPLY - self.transfers():#x}"}}}}}}')
        self.root = measured_import(chain, "--state", "state.json", "--restart-heights", "--chain-id", "4242")[0]["root"]

    def block(self, number: int, is_full: bool) -> dict[str, Any]:
        nonces = range(max(number - 1, 0) * BLOCK_TRANSACTIONS, number * BLOCK_TRANSACTIONS)
        block: dict[str, Any] = {"number": hex(number), "hash": word(number + 1), "parentHash": word(number), "stateRoot": self.root,
                                 "timestamp": hex(number), "gasLimit": GENESIS["gasLimit"], "difficulty": "0x1", "miner": SENDER}
        if not is_full:
            return block | {"transactions": [word(nonce) for nonce in nonces]}
        self.first_call.setdefault("blocks", time.monotonic())
        gas, transactions = 0, []
        for nonce in nonces:
            data = f"a9059cbb{holder(nonce % self.holders):0>64}{1:064x}"
            zeros = bytes.fromhex(data).count(0)
            gas += TRANSFER_GAS + 4 * zeros + 16 * (68 - zeros) + (20_000 if nonce < self.holders else 5_000)
            transactions.append({"hash": word(nonce), "from": SENDER, "to": TOKEN, "nonce": hex(nonce), "gas": "0x186a0", "gasPrice": "0x0",
                                 "value": "0x0", "input": "0x" + data, "v": "0x2147", "r": word(nonce), "s": word(nonce), "type": "0x0",
                                 "blockHash": block["hash"], "blockNumber": block["number"]})
        return block | {"gasUsed": hex(gas), "transactions": transactions}

    def result(self, method: str, params: list[Any]) -> Any:
        if method == "eth_getBlockByNumber":
            return self.block(int(params[0], 16), params[1])
        if method == "eth_getStorageAt":
            is_sender = int(params[1], 16) == int(SENDER, 16)
            return word(SUPPLY - self.transfers() if is_sender else self.transfers() // self.holders)
        if method == "eth_getTransactionCount":
            self.first_call.setdefault("values", time.monotonic())
            return hex(self.transfers() if params[0] == SENDER else 0)
        if method == "eth_getCode":
            return CODE if params[0] == TOKEN else "0x"
        if method == "eth_getTransactionReceipt":
            return {"status": "0x1"}
        return super().result(method, params)


def timed_import(chain: Chain, node: TokenNode, *flags: str) -> tuple[float, float]:
    """Returns the seconds and the peak RSS in MB."""
    (chain.directory / "old-genesis.json").write_text(json.dumps(GENESIS))
    server = threading.Thread(target=node.serve_forever, daemon=True)
    server.start()
    try:
        start = time.monotonic()
        state, peak = measured_import(chain, "old-genesis.json", "--from-rpc", f"http://127.0.0.1:{node.server_port}", *flags)
        seconds = time.monotonic() - start
    finally:
        node.shutdown()
    require(state["root"] == node.root and state["slots"] == node.holders + 1, f"the import gave another state: {state}")
    return seconds, peak


def replay(chain: Chain) -> Iterator[tuple[str, float]]:
    """an import that executes a million ERC-20 transfers, and the import after a rehearsal on a young and an old chain"""
    step = chain.scaled(100)
    with TokenNode(50 * step * BLOCK_TRANSACTIONS) as node:
        node.grow(chain, 50 * step)
        seconds, peak = timed_import(chain, node)
        yield "Transfers to new holders, executed a second", node.transfers() / (node.first_call["values"] - node.first_call["blocks"])
        yield "Whole import, s", seconds
        yield "Peak RSS, MB", peak
    for age in (3, 50):
        with TokenNode(step * BLOCK_TRANSACTIONS) as node:
            node.grow(chain, step * age)
            timed_import(chain, node, "--chain-id", "5")
            node.grow(chain, node.blocks + step)
            yield f"Import after a rehearsal at block {node.blocks - step}, s", timed_import(chain, node)[0]
