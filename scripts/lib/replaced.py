#!/usr/bin/env python3
"""Waits until four nodes vote and a given one does not; exits with 1 if that takes ten minutes.

Usage: replaced.py REGISTRY_URL LABEL

One process for the whole wait: a loop of curl and jq takes most of a core from the replacement that it times.
"""

import json
import sys
import time
import urllib.request

TIMEOUT_S = 600
POLL_S = 0.05
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def voters(registry):
    """Labels of the nodes that vote; none while the registry does not answer."""
    try:
        with DIRECT.open(f"{registry}/status", timeout=5) as answer:
            nodes = json.load(answer)["nodes"]
    except OSError:
        return []
    return [node["id"] for node in nodes.values() if node["voting"]]


def main(registry, gone):
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        now = voters(registry)
        if len(now) == 4 and gone not in now:
            return 0
        time.sleep(POLL_S)
    return 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
