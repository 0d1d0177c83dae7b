"""Verifies the receipt proof vectors of ordinary epochs by the steps in docs/protocol.md.

It shows that the manual is enough to write a verifier, so take nothing here from the Rust source.
It trusts only the genesis hash, and ignores any trusted block.
"""

import json
import struct
from dataclasses import dataclass
from hashlib import sha256
from io import BytesIO
from pathlib import Path
from typing import Any

import pytest
import rlp  # type: ignore[import-untyped]
from Crypto.Signature import eddsa
from eth_utils.crypto import keccak

Json = dict[str, Any]

VECTORS = Path(__file__).parents[1] / "formats/proofs/receipt1.json"
TRANSACTIONS_ROOT, RECEIPTS_ROOT, NUMBER, TIMESTAMP, REQUESTS_HASH = 4, 5, 8, 11, 20
MASK = 2**32 - 1
PRIMES = [n for n in range(2, 312) if all(n % d for d in range(2, n))]
ROUND_CONSTANTS = [int(prime ** (1 / 3) * 2**32) & MASK for prime in PRIMES]


class InvalidProof(Exception):
    """Names the check that failed."""


def require(condition: bool, check: str) -> None:
    if not condition:
        raise InvalidProof(check)


def unhex(text: str) -> bytes:
    return bytes.fromhex(text.removeprefix("0x"))


def rotate(x: int, bits: int) -> int:
    return (x >> bits | x << (32 - bits)) & MASK


def compress(state: list[int], chunk: bytes) -> list[int]:
    """Applies SHA-256's compression function (FIPS 180-4, 6.2.2); hashlib cannot load a midstate."""
    w = list(struct.unpack(">16I", chunk))
    for _ in range(48):
        s0 = rotate(w[-15], 7) ^ rotate(w[-15], 18) ^ (w[-15] >> 3)
        s1 = rotate(w[-2], 17) ^ rotate(w[-2], 19) ^ (w[-2] >> 10)
        w.append((w[-16] + s0 + w[-7] + s1) & MASK)
    a, b, c, d, e, f, g, h = state
    for k, x in zip(ROUND_CONSTANTS, w):
        t1 = h + (rotate(e, 6) ^ rotate(e, 11) ^ rotate(e, 25)) + (e & f ^ ~e & g) + k + x
        t2 = (rotate(a, 2) ^ rotate(a, 13) ^ rotate(a, 22)) + (a & b ^ a & c ^ b & c)
        a, b, c, d, e, f, g, h = (t1 + t2) & MASK, a, b, c, (d + t1) & MASK, e, f, g
    return [(x + y) & MASK for x, y in zip(state, (a, b, c, d, e, f, g, h))]


def resume_sha256(prefix: Json, text: str) -> bytes:
    require(prefix["bytes"] % 64 == 0, "midstate")
    state, data = prefix["state"], bytes(prefix["rest"]) + text.encode()
    length = prefix["bytes"] + len(data)
    data += b"\x80" + bytes((55 - length) % 64) + struct.pack(">Q", 8 * length)
    for at in range(0, len(data), 64):
        state = compress(state, data[at : at + 64])
    return struct.pack(">8I", *state)


def check_signature(key: bytes, message: bytes, signature: bytes, check: str) -> None:
    try:
        eddsa.new(eddsa.import_public_key(key), "rfc8032").verify(message, signature)
    except ValueError as error:
        raise InvalidProof(check) from error


class Borsh(BytesIO):
    def take(self, size: int) -> bytes:
        data = self.read(size)
        require(len(data) == size, "truncated")
        return data

    def uint(self, size: int) -> int:
        return int.from_bytes(self.take(size), "little")

    def is_some(self) -> bool:
        tag = self.uint(1)
        require(tag < 2, "option")
        return tag == 1

    def items(self, size: int) -> list[bytes]:
        return [self.take(size) for _ in range(self.uint(4))]


@dataclass
class Epoch:
    number: int
    keys: list[bytes]
    record_hash: bytes


def record_message(chain: bytes, record: bytes) -> bytes:
    return b"axolotl/record/1\0" + chain + record


def first_epoch(chain: bytes, genesis_hash: bytes, members: list[Json], height: int) -> Epoch:
    record = struct.pack("<QB32sI", 0, 0, genesis_hash, len(members))
    for member in members:
        name = member["node_id"].encode()
        record += struct.pack("<I", len(name)) + name + unhex(member["public_key"]) + unhex(member["volume_id"])
    record += struct.pack("<QBB", height, 0, 0)
    keys = [unhex(member["public_key"]) for member in members]
    return Epoch(0, keys, sha256(record_message(chain, record)).digest())


def next_epoch(chain: bytes, authority: bytes, epoch: Epoch, height: int, request: bytes) -> Epoch:
    data = Borsh(request)
    require(data.uint(1) == 0xA1, "request type")
    number = data.uint(8)
    require(number > epoch.number, "record epoch")
    require(data.uint(1) == 1, "record kind")
    require(data.take(32) == epoch.record_hash, "record predecessor")
    keys = []
    for _ in range(data.uint(4)):
        data.items(1)  # node_id
        keys.append(data.take(32))
        data.take(16)  # volume_id
    data.take(8)  # base height
    require(not data.is_some() or data.uint(8) > height, "record expiry")
    require(not data.is_some(), "record handover")
    message = record_message(chain, request[1 : data.tell()])
    check_signature(authority, message, data.take(64), "record signature")
    data.items(32 + 32 + 64)  # acknowledgements
    if data.tell() < len(request):  # Records of release 0.1 have ended by now.
        require(not data.is_some(), "record appointment")
        data.items(32 + 64)  # approvals
    require(not data.read(), "trailing bytes")
    return Epoch(number, keys, sha256(message).digest())


def check_certificate(chain: bytes, rule: str, epoch: Epoch, height: int, block_hash: bytes, proof: bytes) -> None:
    data = Borsh(proof)
    require(data.uint(1) == 0, "adopted block")
    require(data.uint(8) == epoch.number, "certificate epoch")
    require(data.uint(8) == height, "certificate height")
    position = struct.pack("<QQI", epoch.number, height, data.uint(4))
    require(data.take(32) == block_hash, "certificate hash")
    votes = data.items(32 + 64)
    require(not data.read(), "trailing bytes")
    signers, n = {vote[:32] for vote in votes}, len(epoch.keys)
    require(len(signers) == len(votes) and signers <= set(epoch.keys), "signers")
    require(len(signers) > {"byzantine": 2 * n // 3, "majority": n // 2}[rule], "quorum")
    precommit = b"axolotl/vote/1\0" + chain + position + b"\1\1" + block_hash
    for vote in votes:
        check_signature(vote[:32], precommit, vote[32:], "precommit signature")


def trie_value(root: bytes, index: int, path: list[str]) -> bytes:
    """Follows a trie path. Transactions and receipts exceed 32 bytes, so no node is inlined."""
    nibbles, child, is_leaf = rlp.encode(index).hex(), root, False
    for encoded in map(unhex, path):
        require(not is_leaf and keccak(encoded) == child, "trie node")
        node = rlp.decode(encoded)
        if len(node) == 17:
            require(nibbles != "", "trie key")
            child, nibbles = node[int(nibbles[0], 16)], nibbles[1:]
        else:
            flags = node[0][0] >> 4
            shared = node[0].hex()[1 if flags & 1 else 2 :]
            require(nibbles.startswith(shared), "trie key")
            child, nibbles, is_leaf = node[1], nibbles[len(shared) :], flags >= 2
    require(is_leaf and not nibbles, "trie leaf")
    return child


def status_and_gas(root: bytes, index: int, path: list[str]) -> tuple[bool, int]:
    receipt = trie_value(root, index, path)
    status, cumulative_gas, _bloom, _logs = rlp.decode(receipt[1:] if receipt[0] < 0x80 else receipt)
    return status == b"\1", int.from_bytes(cumulative_gas, "big")


def final_headers(proof: Json, genesis_hash: bytes) -> dict[int, list[bytes]]:
    """Performs steps 1 to 4, and returns the headers by height."""
    document = proof["genesis"]["document"]
    require(resume_sha256(document["prefix"], document["text"]) == genesis_hash, "genesis hash")
    genesis = json.loads("{" + document["text"][1:])
    rules, last = genesis["axolotl"], int(str(genesis.get("number", 0)), 0)
    chain = struct.pack("<Q", genesis["config"]["chainId"]) + genesis_hash
    epoch = first_epoch(chain, genesis_hash, rules["validators"], last)
    headers = {}
    for block in proof["blocks"]:
        require(not block.get("records"), "records between blocks")
        header, _transactions, requests = rlp.decode(unhex(block["block"]))
        height, block_hash = int.from_bytes(header[NUMBER], "big"), keccak(rlp.encode(header))
        require(height > last, "block order")
        check_certificate(chain, rules.get("quorum", "byzantine"), epoch, height, block_hash, unhex(block["proof"]))
        hashes = b"".join(sha256(request).digest() for request in requests)
        require(len(requests) <= 1 and sha256(hashes).digest() == header[REQUESTS_HASH], "requests hash")
        if requests:
            require("authorityKey" in rules, "fixed validators")
            epoch = next_epoch(chain, unhex(rules["authorityKey"]), epoch, height, requests[0])
        headers[height], last = header, height
    return headers


def verify(proof: Json, genesis_hash: str) -> Json:
    require(proof["version"] == 1, "version")
    headers, inclusion = final_headers(proof, unhex(genesis_hash)), proof["inclusion"]
    require(inclusion["height"] in headers, "missing block")
    header, index = headers[inclusion["height"]], inclusion["index"]
    transaction = trie_value(header[TRANSACTIONS_ROOT], index, inclusion["transaction"])
    success, gas = status_and_gas(header[RECEIPTS_ROOT], index, inclusion["receipt"])
    if index:
        gas -= status_and_gas(header[RECEIPTS_ROOT], index - 1, inclusion["previousReceipt"])[1]
    else:
        require(not inclusion["previousReceipt"], "previous receipt")
    return {
        "transaction": "0x" + keccak(transaction).hex(),
        "height": inclusion["height"],
        "block_hash": "0x" + keccak(rlp.encode(header)).hex(),
        "timestamp": int.from_bytes(header[TIMESTAMP], "big"),
        "success": success,
        "gas_used": gas,
    }


@pytest.fixture
def vectors() -> list[Json]:
    ordinary = [vector for vector in json.loads(VECTORS.read_bytes()) if vector["ordinary"]]
    assert ordinary
    return ordinary


def test_verdicts_match(vectors: list[Json]) -> None:
    for vector in vectors:
        verdict = verify(vector["proof"], vector["genesis_hash"])
        assert verdict == {field: vector["verdict"][field] for field in verdict}, vector["name"]


def flip(text: str) -> str:
    return f"{text[:-1]}{int(text[-1], 16) ^ 1:x}"


def without_votes(proof: str) -> str:
    return "0x" + (unhex(proof)[: struct.calcsize("<BQQI32s")] + bytes(4)).hex()


@pytest.mark.parametrize(
    ("path", "change", "check"),
    [
        (["genesis", "document", "text"], lambda text: text + " ", "genesis hash"),
        (["blocks"], lambda blocks: blocks + blocks[-1:], "block order"),
        (["blocks", -1, "proof"], flip, "precommit signature"),
        (["blocks", -1, "proof"], without_votes, "quorum"),
        (["inclusion", "index"], lambda index: index + 1, "trie"),
        (["inclusion", "transaction", -1], flip, "trie node"),
        (["inclusion", "receipt", -1], flip, "trie node"),
    ],
)
def test_a_changed_proof_fails(vectors: list[Json], path: list[str | int], change: Any, check: str) -> None:
    for vector in vectors:
        parent = vector["proof"]
        for key in path[:-1]:
            parent = parent[key]
        parent[path[-1]] = change(parent[path[-1]])
        with pytest.raises(InvalidProof, match=check):
            verify(vector["proof"], vector["genesis_hash"])


def test_a_proof_that_skips_an_epoch_fails(vectors: list[Json]) -> None:
    skipped = 0
    for vector in vectors:
        proof, blocks = vector["proof"], vector["proof"]["blocks"]
        for at, block in enumerate(blocks[:-1]):
            if rlp.decode(unhex(block["block"]))[2]:
                skipped += 1
                with pytest.raises(InvalidProof, match="certificate epoch"):
                    verify(proof | {"blocks": blocks[:at] + blocks[at + 1 :]}, vector["genesis_hash"])
    assert skipped, "no ordinary vector crosses an epoch boundary"
