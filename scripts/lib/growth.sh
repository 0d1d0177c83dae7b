# What the age and size of a chain cost, on chains that `axolotl bench fill` makes. To be sourced by figures.sh.
# shellcheck shell=bash disable=SC2154

# First port of the nodes that are started here.
node_ports=$((registry_port + 100))
pids=()

# Builds the program, and makes a directory for the chains that is removed at the end.
prepare_filled() {
    need_jq
    have curl || die "curl is missing; on Debian or Ubuntu: apt-get install curl"
    if [[ -z ${AXOLOTL_BIN:-} ]]; then
        need_cargo
        build_program
    fi
    bin=$(binaries)
    scratch=$(mktemp -d)
    trap clean_filled EXIT
}

clean_filled() {
    trap - EXIT
    end_nodes
    rm -rf -- "$scratch"
}

end_nodes() {
    # The registry ends the nodes that it has started.
    if [[ -n ${registry_data:-} ]]; then
        "$bin/axolotl" registry shutdown --data-dir "$registry_data" --port "$registry_port" >/dev/null 2>&1 || true
        until_true 20 no_voters || true
    fi
    registry_data=
    # The shell would report each of them as killed.
    {
        [[ -z ${pids[*]:-} ]] || kill -KILL "${pids[@]}" || true
        wait "${pids[@]}" || true
    } 2>/dev/null
    pids=()
}

# Repeats a command until it succeeds, for so many seconds.
until_true() {
    local end=$((SECONDS + $1))
    shift
    until "$@"; do
        ((SECONDS < end)) || return 1
        sleep 0.02
    done
}

seconds_since() {
    awk -v from="$1" -v to="$EPOCHREALTIME" 'BEGIN { printf "%.2f", to - from }'
}

rpc_of() { printf 'http://127.0.0.1:%s' $((node_ports + 3 * $1 + 2)); }

# Calls a method ($2) at a URL ($1) with parameters ($3), and prints the result; fails where that is null.
rpc_call() {
    curl --noproxy '*' -sSf -m 5 -H 'content-type: application/json' "$1" \
        -d "{\"jsonrpc\":\"2.0\",\"id\":1,\"method\":\"$2\",\"params\":[${3:-}]}" | jq -er .result
}

# Whether the head of a node is at a height.
has_reached() {
    local height
    height=$(rpc_call "$(rpc_of "$1")" eth_blockNumber 2>/dev/null) || return 1
    ((height >= $2))
}

# Starts node $1 with these variables, and through the command that follows them, if any does. `subject` names another program.
start_node() {
    local number=$1 port=$((node_ports + 3 * $1))
    shift
    env PORT=$port HTTP_PORT=$((port + 1)) RPC_PORT=$((port + 2)) BIND_ADDR=127.0.0.1 ADVERTISE_ADDR=127.0.0.1 \
        LOG_FORMAT=json "$@" "${subject:-$bin/axolotl}" node >>"$scratch/node$number.log" 2>&1 &
    pids[number]=$!
}

# Starts node $1 with these variables, and sets `took` to the seconds until its head is at height $2.
serves_after() {
    local number=$1 height=$2 began=$EPOCHREALTIME
    shift 2
    start_node "$number" "$@"
    until has_reached "$number" "$height"; do
        kill -0 "${pids[number]}" 2>/dev/null || die "a node ended: $(tail -n 3 "$scratch/node$number.log")"
        sleep 0.02
    done
    took=$(seconds_since "$began")
}

# The middle one of some numbers.
median() { printf '%s\n' "$@" | sort -n | awk '{ all[NR] = $1 } END { print all[int((NR + 1) / 2)] }'; }

# Accounts and slots that nodes copied in a second, by their logs: one number for each copy.
copied_per_second() {
    jq -rR 'fromjson? | select(.seconds and .accounts) | (.accounts + .slots) / .seconds | round' "$@"
}

# Labels of the nodes that vote.
voters() {
    curl --noproxy '*' -sSf -m 5 "$registry_url/status" 2>/dev/null |
        jq -r '[.nodes[] | select(.voting) | .id] | join(" ")'
}

no_voters() { [[ -z $(voters) ]]; }

# Waits until four nodes vote, and this one does not.
await_replacement() { python3 "$repository/scripts/lib/replaced.py" "$registry_url" "$1"; }

# Starts a registry that takes over the filled chain in directory $1, and its four validators.
start_filled() {
    local chain=$1 height=$2 number token=$1/registry/join_token
    "$bin/axolotl" registry adopt --genesis "$chain/node1/genesis.json" --authority-key "$chain/authority/node.key" \
        --data-dir "$chain/registry" >/dev/null
    env PORT="$registry_port" RUNTIME=process DATA_DIR="$chain/registry" P2P_PORT_BASE=$((node_ports + 100)) \
        HTTP_PORT_BASE=$((node_ports + 200)) RPC_PORT_BASE=$((node_ports + 300)) LOG_FORMAT=json \
        "$bin/axolotl" registry serve >>"$scratch/registry.log" 2>&1 &
    pids[0]=$!
    registry_data=$chain/registry
    until_true 60 test -s "$token" || die "the registry does not start: $(tail -n 3 "$scratch/registry.log")"
    for number in 1 2 3 4; do
        start_node "$number" DATA_DIR="$chain/node$number" REGISTRY_URL="$registry_url" JOIN_TOKEN_FILE="$token"
    done
    for number in 1 2 3 4; do
        until_true 600 has_reached "$number" "$height" || die "node$number does not start: $(tail -n 3 "$scratch/node$number.log")"
    done
    await_replacement nobody || die "the validators do not vote: $(voters)"
}

# Sends 100 transfers a second to these addresses, until it is ended.
keep_sending() {
    local load=
    trap 'kill "$load" 2>/dev/null; exit 0' TERM
    while :; do
        "$bin/axolotl" bench --rpc "$1" --rate 100 --duration 30s --json >"$scratch/load" &
        load=$!
        wait "$load" || warn "something was not final"
        mv -- "$scratch/load" "$scratch/load.json"
    done
}

# Ends validators of a filled chain one after the other, and adds to `times` the seconds until another one votes in its place.
replace_some() {
    local rounds=$1 gone began
    for ((; rounds > 0; rounds--)); do
        # The load goes on for a while.
        sleep 3
        gone=$(voters | tr ' ' '\n' | grep -vx 'node[234]')
        began=$EPOCHREALTIME
        kill -TERM "$(curl --noproxy '*' -sSf "$registry_url/status" | jq --arg gone "$gone" '.nodes[$gone].runtime.pid')"
        await_replacement "$gone" || die "$gone is not replaced: $(tail -n 3 "$scratch/registry.log")"
        times+=("$(seconds_since "$began")")
    done
}

# The most memory that one of these processes had since its start, in MB.
most_memory() {
    local pid
    for pid in "$@"; do awk '/^VmHWM/ { printf "%.0f\n", $2 * 1024 / 1e6 }' "/proc/$pid/status"; done | sort -n | tail -n 1
}

growth() {
    have python3 || die "python3 is missing; on Debian or Ubuntu: apt-get install python3"
    prepare_filled
    local rounds=${FIGURES_ROUNDS:-5} points=$CARGO_TARGET_DIR/growth.csv
    local size blocks state chain authority filled start starts times middle copied memory round load took rows=()
    local -A first=()
    mkdir -p -- "$CARGO_TARGET_DIR"
    for size in ${FIGURES_CHAINS:-10000:10000 100000:100000 10000:1000000 1000000:1000000}; do
        blocks=${size%:*} state=${size#*:} chain=$scratch/$size
        authority=$("$bin/axolotl" keys init --json --data-dir "$chain/authority" | jq -r .public_key)
        printf '\n$ %s\n' "axolotl bench fill --blocks $blocks --accounts $state --slots $state --authority-key KEY --keys node1 … node4"
        filled=$("$bin/axolotl" bench fill --blocks "$blocks" --accounts "$state" --slots "$state" --authority-key "$authority" \
            --json --keys "$chain"/node{1..4})
        serves_after 1 "$blocks" DATA_DIR="$chain/node1"
        start=$took
        end_nodes

        start_filled "$chain" "$blocks"
        keep_sending "$(rpc_of 3),$(rpc_of 4)" &
        load=$!
        # From here on one validator is a process of the registry, which sees at once that it has ended.
        "$bin/axolotl" registry nodes drain node1 --data-dir "$registry_data" --port "$registry_port" >/dev/null
        await_replacement node1 || die "node1 is not replaced: $(tail -n 3 "$scratch/registry.log")"
        times=()
        replace_some "$rounds"
        until_true 90 test -s "$scratch/load.json" || die "no transfers were sent: $(tail -n 3 "$scratch/node3.log")"
        memory=$(most_memory "${pids[@]:2:3}")
        mapfile -t copied < <(copied_per_second "$registry_data"/nodes/*/log/node.log)
        # Under load, so that blocks stand above the last checkpoint.
        { kill -KILL "${pids[2]}" && wait "${pids[2]}"; } 2>/dev/null || true
        kill -TERM "$load"
        wait "$load" || true
        end_nodes
        starts=()
        for ((round = 0; round < 5; round++)); do
            serves_after 2 "$blocks" DATA_DIR="$chain/node2"
            end_nodes
            starts+=("$took")
        done

        middle=$(median "${times[@]}")
        first[$state]=${first[$state]:-$middle}
        printf '%s\n' "another validator votes,$blocks,$state,$middle" "start after kill -9,$blocks,$state,$(median "${starts[@]}")" >>"$points"
        rows+=("| $blocks | $state | $(jq -r '"\(.seconds | round) s | \(.bytes_each / 1e6 | round) MB"' <<<"$filled") | $start s |$(
            printf ' %s s |' "$(median "${starts[@]}")" "$middle" "$(printf '%s\n' "${times[@]}" | sort -n | tail -n 1)"
        ) $(ratio "$middle" "${first[$state]}") | $(median "${copied[@]}") | $memory MB | $(jq -r '.final_ms.p50 // 0 | round' "$scratch/load.json") ms |")
        rm -rf -- "${chain:?}" "$scratch"/*.log "$scratch"/load*
    done
    printf '\n%s%s%s\n%s\n' \
        '| Blocks | accounts, and slots | filled in | on disk | start | start after kill -9 | validator stopped until another one votes: median ' \
        '| longest | of that with the same state and fewer blocks | accounts and slots copied per second | most memory of a validator ' \
        '| transfer final, p50 |' '|---|---|---|---|---|---|---|---|---|---|---|---|'
    printf '%s\n' "${rows[@]}"
    show python3 "$repository/scripts/lib/curve.py" "$points" "$repository/docs/growth.svg"
    clean_filled
}

# Whether a node has this block.
has_block() {
    rpc_call "$(rpc_of "$1")" eth_getHeaderByNumber "\"$2\"" >/dev/null 2>&1
}

# Whether a node is copying the state of a peer.
is_copying() {
    curl --noproxy '*' -sf -m 5 "http://127.0.0.1:$((node_ports + 3 * $1 + 1))/metrics" |
        awk '$1 == "axolotl_copied_accounts" { accounts = $2 } END { exit !(accounts > 0) }'
}

# Sets `latency` to the median under a light load, and `rate` to the transfers per second of a closed loop that saturates
# the validators.
measure_validators() {
    local load=("$bin/axolotl" bench --rpc "$(rpc_of 1),$(rpc_of 2),$(rpc_of 3),$(rpc_of 4)" --duration "${FIGURES_DURATION:-4}s" --json)
    latency=$("${load[@]}" --rate "${FIGURES_RATE:-20}" | jq .final_ms.p50)
    rate=$("${load[@]}" --in-flight 100 | jq '.finalised_per_s | round')
}

# The joiner stands for one on another machine: it has the last core to itself, and its data lie in memory. The baseline is the same node
# once it follows the chain, so that the validators have the same peers.
serving() (
    prepare_filled
    (($(nproc) > 1)) || die "serving: the joiner needs a core of its own"
    local state=${FIGURES_STATE:-3000000} blocks=2000 last=$(($(nproc) - 1)) filled joiner peers=() number round data is_through
    local rate latency served_rate served_latency rates=() latencies=() rows=()
    joiner=$("$bin/axolotl" keys init --json --data-dir "$scratch/prepared" | jq -r .peer_id)
    printf '\n$ %s\n' "axolotl bench fill --blocks $blocks --accounts $state --slots $state --keys node1 … node4"
    filled=$("$bin/axolotl" bench fill --blocks "$blocks" --accounts "$state" --slots "$state" --json \
        --keys "$scratch"/node{1..4})
    # It reads the genesis once, alone: what is measured is the copy.
    serves_after 5 0 DATA_DIR="$scratch/prepared" NODE_ID=joiner GENESIS_FILE="$scratch/node1/genesis.json"
    kill -TERM "${pids[5]}"
    wait "${pids[5]}" || true
    data=$(mktemp -d -p /dev/shm)
    # shellcheck disable=SC2064 # the variable is gone by then
    trap "clean_filled; rm -rf -- '$data'" EXIT
    taskset --cpu-list --pid "0-$((last - 1))" "$BASHPID" >/dev/null
    for number in 1 2 3 4; do
        peers+=("/ip4/127.0.0.1/tcp/$((node_ports + 3 * number))/p2p/$(jq -r ".validators[$number - 1].peer_id" <<<"$filled")")
    done
    for number in 1 2 3 4; do
        start_node "$number" DATA_DIR="$scratch/node$number" ALLOW_PEERS="$joiner" \
            BOOTSTRAP_PEERS="$(IFS=,; unset "peers[$number - 1]"; echo "${peers[*]}")"
    done
    for number in 1 2 3 4; do
        until_true 60 has_reached "$number" $((blocks + 1)) || die "node$number stands: $(tail -n 3 "$scratch/node$number.log")"
    done
    for ((round = 1; round <= ${FIGURES_ROUNDS:-5}; round++)); do
        rm -rf -- "$data/joiner" "$scratch/node5.log"
        cp -a -- "$scratch/prepared" "$data/joiner"
        start_node 5 DATA_DIR="$data/joiner" NODE_ID=joiner GENESIS_FILE="$scratch/node1/genesis.json" \
            BOOTSTRAP_PEERS="$(IFS=,; echo "${peers[*]}")" taskset --cpu-list "$last"
        until_true 60 is_copying 5 || die "no copy begins: $(tail -n 3 "$scratch/node5.log")"
        measure_validators
        served_rate=$rate served_latency=$latency is_through=yes
        [[ -z $(copied_per_second "$scratch/node5.log") ]] || is_through=no
        until_true 600 has_block 5 0x1 || die "the joiner does not arrive: $(tail -n 3 "$scratch/node5.log")"
        measure_validators
        rates+=("$(ratio "$served_rate" "$rate")") latencies+=("$(ratio "$served_latency" "$latency")")
        rows+=("| $round | $(copied_per_second "$scratch/node5.log") | $is_through | $served_rate | $rate | ${rates[-1]} |$(
            printf ' %.1f ms |' "$served_latency" "$latency") ${latencies[-1]} |")
        { kill -KILL "${pids[5]}" && wait "${pids[5]}"; } 2>/dev/null || true
    done
    printf '\n%s%s\n%s\n' '| Round | leaves copied per second | copy outlasts the loads | transfers per second: while serving | without | ratio ' \
        '| final, p50: while serving | without | ratio |' '|---|---|---|---|---|---|---|---|---|'
    printf '%s\n' "${rows[@]}" "| median | | | | | $(median "${rates[@]}") | | | $(median "${latencies[@]}") |"
)
