"""Times pages of the histories of tokens, and prints one JSON object for each.

history.py GATEWAY_URL SIZE:HEIGHT...

Each token has SIZE transactions, and had the last transfer up to HEIGHT.
"""

import http.client
import json
import statistics
import sys
import time
import urllib.parse
from typing import Any

PAGE_SIZE = 25
ROUNDS = 101
EXACT = "axolotl_getTransactionsByAddress"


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


def last_token(gateway: Gateway, height: int) -> tuple[str, int]:
    """Returns the address and the block of the newest log up to a height."""
    for block in range(height, 0, -1):
        if logs := gateway.call("eth_getLogs", {"fromBlock": hex(block), "toBlock": hex(block)}):
            return logs[-1]["address"], block
    sys.exit("the chain has no token transfer")


def pages(gateway: Gateway, height: int) -> list[tuple[str, str, list[object]]]:
    """Returns the name, method and parameters of each page of one token."""
    token, newest = last_token(gateway, height)
    oldest = gateway.call("ots_searchTransactionsAfter", token, 0, PAGE_SIZE + 1)["txs"]
    middle = (int(oldest[0]["blockNumber"], 16) + newest) // 2
    in_middle = gateway.call("ots_searchTransactionsBefore", token, middle, 1)["txs"][0]
    return [
        ("first", "ots_searchTransactionsBefore", [token, 0, PAGE_SIZE]),
        ("middle", "ots_searchTransactionsBefore", [token, middle, PAGE_SIZE]),
        ("last", "ots_searchTransactionsAfter", [token, 0, PAGE_SIZE]),
        ("first", EXACT, [token, {"limit": PAGE_SIZE}]),
        ("middle", EXACT, [token, {"limit": PAGE_SIZE, "before": in_middle["hash"]}]),
        ("last", EXACT, [token, {"limit": PAGE_SIZE, "before": oldest[-PAGE_SIZE - 1]["hash"]}]),
    ]


def main(url: str, *tokens: str) -> None:
    gateway = Gateway(url)
    histories = [[int(number, 0) for number in token.split(":")] for token in tokens]
    for alike in zip(*(pages(gateway, height) for _, height in histories), strict=True):
        # The tokens take turns, so that the machine's noise affects them equally.
        rounds = [[gateway.timed(method, *params) for _, method, params in alike] for _ in range(ROUNDS)]
        for (size, _), (page, method, _), answers in zip(histories, alike, zip(*rounds, strict=True), strict=True):
            shown = len(answers[0][0]["transactions" if method == EXACT else "txs"])
            median = statistics.median(took for _, took in answers)
            print(json.dumps({"page": f"`{method}`, {page}", "size": size, "shown": shown, "ms": median}))


if __name__ == "__main__":
    main(*sys.argv[1:])
