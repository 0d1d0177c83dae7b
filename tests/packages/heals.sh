#!/usr/bin/env bash
# Usage: heals.sh PROGRAM
# Starts a chain, makes a transfer, destroys a validator with its disk, and checks that the replacement votes and has the state.
# REGISTRY_PORT, GATEWAY_PORT and the *_PORT_BASE variables move its ports, which avoid those of a default chain.
set -euo pipefail
# shellcheck source=scripts/lib/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib/common.sh"

program=${1:?usage: heals.sh PROGRAM}
recipient=0x000000000000000000000000000000000000dEaD
scratch=$(mktemp -d)
chain=$scratch/chain

# An empty environment, so that the caller's settings cannot point a command at a real chain.
axolotl() {
    timeout 120 env -i PATH="$PATH" HOME="$scratch" AXOLOTL_HOME="$chain" \
        REGISTRY_PORT="${REGISTRY_PORT:-9590}" GATEWAY_PORT="${GATEWAY_PORT:-9545}" P2P_PORT_BASE="${P2P_PORT_BASE:-9600}" \
        HTTP_PORT_BASE="${HTTP_PORT_BASE:-9700}" RPC_PORT_BASE="${RPC_PORT_BASE:-9800}" "$program" "$@"
}

finish() {
    local code=$?
    axolotl down >/dev/null || code=1
    if ((code == 0)); then rm -rf -- "${scratch:?}"; else warn "The chain's data and logs are in $chain."; fi
    exit "$code"
}
trap finish EXIT

# $1: what to wait for; the rest: the command that checks it.
wait_for() {
    local deadline=$((SECONDS + 90))
    until "${@:2}" >"$scratch/seen" 2>&1; do
        ((SECONDS < deadline)) || die_listing "$(<"$scratch/seen")" "timed out waiting for $1"
        sleep 0.5
    done
}

# Prints the field $1 of each healthy validator that votes.
voters() {
    axolotl status --json | python3 -c '
import json, sys
for node in json.load(sys.stdin)["nodes"].values():
    if node["voting"] and node["is_healthy"]:
        print(node[sys.argv[1]])' "$1" | sort
}

all_vote() { axolotl status --check && (($(voters peer_id | wc -l) == 4)); }
is_replaced() { voters peer_id | grep -vxF "$founders" && all_vote; }
has_both_transfers() { axolotl balance --rpc "$1" "$recipient" | grep " 3$"; }

axolotl up --detach >/dev/null
wait_for "four validators" all_vote
founders=$(voters peer_id)
axolotl send --dev 1 "$recipient" 1ether

# Renamed rather than deleted, which would race with the node's writes.
mv "$chain/nodes/node2/data" "$scratch/lost"
kill -KILL "$(<"$scratch/lost/lock")"
wait_for "a replacement of node2" is_replaced

axolotl send --dev 1 "$recipient" 2ether
urls=$(voters rpc_url)
[[ -n $urls ]] || die "no validator votes"
for url in $urls; do
    wait_for "a balance of 3 ether at $url" has_both_transfers "$url"
done
say "$(axolotl --version) ran a chain and replaced a lost validator"
