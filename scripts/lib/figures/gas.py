"""Contract loads, in millions of gas a second."""

import time
from collections.abc import Callable, Iterator
from typing import Any

from .chain import Chain, receipt
from .client import batch, require

Transaction = dict[str, str]

VALIDATOR_COUNTS = (1, 2, 4)
# One sender may have 2,048 transactions waiting.
ROUND_TRANSACTIONS = 2_000
BATCH_TRANSACTIONS = 100
SLOTS = 1_000_000

# Hashes and multiplies until 1,024 gas are left.
ARITHMETIC = "0x" + "a1" * 20
ARITHMETIC_CODE = "0x5b60205f20808002600701185f526104005a115f5700"
# Given START, MODULUS and COUNT, adds 1 to the slots (START + i) * 7919 % MODULUS, for i from COUNT down to 1.
COUNTERS = "0x" + "a2" * 20
COUNTERS_CODE = "0x6040355b602035611eef825f35010980546001019055600190038060035700"
PAIRING_PRECOMPILE = f"0x{8:040x}"
# The generators of alt_bn128 (EIP-197).
GENERATOR_PAIR = (
    1,
    2,
    11559732032986387107991004021392285783925812861821192530917403151452391805634,
    10857046999023057135944570762232829481370756359578518086990519993285655852781,
    4082367875863433681332203403145435568316851327593401208105741076214120093531,
    8495653923123431417604973247489272438418190587263600148770280649306958101930,
)


def call_of(to: str, gas: int, *words: int) -> Transaction:
    return {"to": to, "gas": hex(gas), "data": "0x" + "".join(f"{word:064x}" for word in words)}


def start(chain: Chain, validators: int, slots: int = 0) -> None:
    """Starts a chain with the contracts. The first `slots` counters are at 1."""
    def add_contracts(template: Any) -> None:
        storage = {f"0x{slot:064x}": "0x01" for slot in range(slots)}
        template["alloc"][ARITHMETIC] = {"balance": "0x0", "code": ARITHMETIC_CODE}
        template["alloc"][COUNTERS] = {"balance": "0x0", "code": COUNTERS_CODE, "storage": storage}

    chain.start("--nodes", validators, edit=add_contracts)


def gas_rate(chain: Chain, transaction: Callable[[int], Transaction]) -> float:
    """Returns the millions of gas a second in the second of two rounds. `transaction` is given a number that no other one gets."""
    count = min(chain.scaled(ROUND_TRANSACTIONS), ROUND_TRANSACTIONS)
    rounds = []
    for first in (0, count):
        numbers = range(first, first + count)
        rounds.append([chain.sign([transaction(number) for number in numbers[at:at + BATCH_TRANSACTIONS]])
                       for at in range(0, count, BATCH_TRANSACTIONS)])

    for signed_batches in rounds:
        began = time.monotonic()
        hashes = [batch("eth_sendRawTransaction", signed) for signed in signed_batches]
        receipt(hashes[-1][-1])
        seconds = time.monotonic() - began

    receipts = [found for some in hashes for found in batch("eth_getTransactionReceipt", some)]
    require(all(found and found["status"] == "0x1" for found in receipts), "a transaction failed")
    return sum(int(found["gasUsed"], 16) for found in receipts) / seconds / 1e6


def gas(chain: Chain) -> Iterator[tuple[str, float]]:
    """gas a second of arithmetic, pairings and new slots, with one, two and four validators"""
    loads: dict[str, Callable[[int], Transaction]] = {
        "Arithmetic and hashing": lambda _: call_of(ARITHMETIC, 1_000_000),
        # Four pairs are as much work as the check of a Groth16 proof.
        "Pairing checks": lambda _: call_of(PAIRING_PRECOMPILE, 250_000, *GENERATOR_PAIR * 4),
        "20 new slots": lambda number: call_of(COUNTERS, 500_000, 20 * number, 2**64, 20),
    }
    for validators in VALIDATOR_COUNTS:
        start(chain, validators)
        for name, transaction in loads.items():
            yield f"{name}, validators: {validators}, Mgas/s", gas_rate(chain, transaction)
        chain.destroy()


def slots(chain: Chain) -> Iterator[tuple[str, float]]:
    """gas a second of changes among a million slots, with one, two and four validators"""
    size = chain.scaled(SLOTS)
    for validators in VALIDATOR_COUNTS:
        start(chain, validators, size)
        rate = gas_rate(chain, lambda number: call_of(COUNTERS, 300_000, 50 * number, size, 50))
        yield f"50 changes among the slots, validators: {validators}, Mgas/s", rate
        chain.destroy()
