"""Measures how long web3.py takes to send a transfer and get its receipt, on a development chain.

    receipt.py URL URL

Uses the two addresses in turn, and prints their medians in milliseconds as a JSON list.
"""

import json
import statistics
import sys
import time

from web3 import Web3  # type: ignore[import-not-found, unused-ignore]

# Development accounts, one for each address: the two may be at different heights.
KEYS = (
    "0xac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80",
    "0x59c6995e998f97a5a0044966f0945389dc9e86dae88c7a8412f4603b6b78690d",
)
TRANSFERS = 21
# With web3.py's default of 0.1 s, a node's figure would be that interval.
POLL_INTERVAL_S = 0.005


def transfer_ms(w3: Web3, key: str) -> float:
    """Reads the nonce, as scripts do, and returns the time from the send to the receipt."""
    account = w3.eth.account.from_key(key)
    transfer = {
        "chainId": w3.eth.chain_id,
        "nonce": w3.eth.get_transaction_count(account.address, "pending"),
        "to": account.address,
        "gas": 21_000,
        "gasPrice": 2 * w3.eth.gas_price,
    }
    raw = account.sign_transaction(transfer).raw_transaction
    began = time.perf_counter()
    sent = w3.eth.send_raw_transaction(raw)
    w3.eth.wait_for_transaction_receipt(sent, timeout=20, poll_latency=POLL_INTERVAL_S)
    return 1000 * (time.perf_counter() - began)


def main() -> None:
    urls = sys.argv[1:]
    if len(urls) != len(KEYS):
        sys.exit(__doc__)
    clients = [Web3(Web3.HTTPProvider(url)) for url in urls]
    rounds = [list(map(transfer_ms, clients, KEYS)) for _ in range(TRANSFERS)]
    print(json.dumps([statistics.median(times) for times in zip(*rounds, strict=True)]))


if __name__ == "__main__":
    main()
