"""Times pages of the history of the token that had the chain's last transfer, and prints one JSON object for each.

history.py GATEWAY_URL
"""

import http.client
import json
import statistics
import sys
import time
import urllib.parse
from typing import Any

PAGE_SIZE = 25
ROUNDS = 31


class Gateway:
    """One connection that is kept open, as a browser does."""

    def __init__(self, url: str) -> None:
        self.connection = http.client.HTTPConnection(urllib.parse.urlsplit(url).netloc, timeout=30)

    def timed(self, method: str, *params: object) -> tuple[Any, float]:
        """Returns the result, and the milliseconds until its last byte."""
        body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}).encode()
        began = time.perf_counter()
        self.connection.request("POST", "/", body, {"content-type": "application/json"})
        text = self.connection.getresponse().read()
        took = (time.perf_counter() - began) * 1000
        answer = json.loads(text)
        if "error" in answer:
            sys.exit(f"{method}{list(params)}: {answer['error']}")
        return answer["result"], took

    def call(self, method: str, *params: object) -> Any:
        return self.timed(method, *params)[0]


def last_token(gateway: Gateway) -> tuple[str, int]:
    """Returns the address and the block of the newest log."""
    for block in range(int(gateway.call("eth_blockNumber"), 16), 0, -1):
        if logs := gateway.call("eth_getLogs", {"fromBlock": hex(block), "toBlock": hex(block)}):
            return logs[-1]["address"], block
    sys.exit("the chain has no token transfer")


def main(url: str) -> None:
    gateway = Gateway(url)
    token, newest = last_token(gateway)
    oldest = gateway.call("ots_searchTransactionsAfter", token, 0, PAGE_SIZE + 1)["txs"]
    middle = (int(oldest[0]["blockNumber"], 16) + newest) // 2
    in_middle = gateway.call("ots_searchTransactionsBefore", token, middle, 1)["txs"][0]
    exact = "axolotl_getTransactionsByAddress"
    pages: list[tuple[str, str, list[object]]] = [
        ("first", "ots_searchTransactionsBefore", [0, PAGE_SIZE]),
        ("middle", "ots_searchTransactionsBefore", [middle, PAGE_SIZE]),
        ("last", "ots_searchTransactionsAfter", [0, PAGE_SIZE]),
        ("first", exact, [{"limit": PAGE_SIZE}]),
        ("middle", exact, [{"limit": PAGE_SIZE, "before": in_middle["hash"]}]),
        ("last", exact, [{"limit": PAGE_SIZE, "before": oldest[-PAGE_SIZE - 1]["hash"]}]),
    ]
    for page, method, params in pages:
        answers = [gateway.timed(method, token, *params) for _ in range(ROUNDS)]
        shown = len(answers[0][0]["transactions" if method == exact else "txs"])
        median = statistics.median(took for _, took in answers)
        print(json.dumps({"page": f"`{method}`, {page}", "shown": shown, "ms": median}))


if __name__ == "__main__":
    main(*sys.argv[1:])
