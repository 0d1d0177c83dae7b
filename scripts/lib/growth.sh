# What the age and size of a chain cost, on chains that `axolotl bench fill` makes. To be sourced by figures.sh.
# shellcheck shell=bash disable=SC2154

# First port of the nodes that are started here.
node_ports=$((registry_port + 100))
pids=()

# Builds the program, and makes a directory for the chains that is removed at the end.
prepare_filled() {
    have jq || die "jq is missing; on Debian or Ubuntu: apt-get install jq"
    have curl || die "curl is missing; on Debian or Ubuntu: apt-get install curl"
    if [[ -z ${AXOLOTL_BIN:-} ]]; then
        need_cargo
        (cd "$repository" && cargo build --release --workspace --bins --locked)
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

# Whether the head of a node is at a height.
has_reached() {
    local answer height
    answer=$(curl --noproxy '*' -sSf -m 5 -H 'content-type: application/json' "$(rpc_of "$1")" \
        -d '{"jsonrpc":"2.0","id":1,"method":"eth_blockNumber","params":[]}' 2>/dev/null) || return 1
    height=$(jq -r '.result // "0x0"' <<<"$answer")
    ((height >= $2))
}

# Starts node $1 with these variables.
start_node() {
    local number=$1 port=$((node_ports + 3 * $1))
    shift
    env "$@" PORT=$port HTTP_PORT=$((port + 1)) RPC_PORT=$((port + 2)) BIND_ADDR=127.0.0.1 ADVERTISE_ADDR=127.0.0.1 \
        LOG_FORMAT=json "$bin/axolotl" node >>"$scratch/node$number.log" 2>&1 &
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

# Whether four nodes vote, and this one does not.
is_replaced() {
    local now
    now=" $(voters) "
    [[ $now != *" $1 "* && $(wc -w <<<"$now") -eq 4 ]]
}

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
    until_true 60 is_replaced nobody || die "the validators do not vote: $(voters)"
}

# Sends 100 transfers a second to two validators, until it is ended.
keep_sending() {
    local load=
    trap 'kill "$load" 2>/dev/null; exit 0' TERM
    while :; do
        "$bin/axolotl" bench --rpc "$(rpc_of 3),$(rpc_of 4)" --rate 100 --duration 30s --json >"$scratch/load" &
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
        until_true 600 is_replaced "$gone" || die "$gone is not replaced: $(tail -n 3 "$scratch/registry.log")"
        times+=("$(seconds_since "$began")")
    done
}

# The most memory that one of these processes had since its start, in MB.
most_memory() {
    local pid
    for pid in "$@"; do awk '/^VmHWM/ { printf "%.0f\n", $2 * 1024 / 1e6 }' "/proc/$pid/status"; done | sort -n | tail -n 1
}

growth() {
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
        keep_sending &
        load=$!
        # From here on one validator is a process of the registry, which sees at once that it has ended.
        "$bin/axolotl" registry nodes drain node1 --data-dir "$registry_data" --port "$registry_port" >/dev/null
        until_true 600 is_replaced node1 || die "node1 is not replaced: $(tail -n 3 "$scratch/registry.log")"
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

# Has a node copy the state of the validators again and again, until it is ended. It stands for one on another machine: it gets
# what the processors have left, and keeps its data in memory.
keep_joining() {
    local prepared=$1 height=$2 peers=$3 joiner='' data
    data=$(mktemp -d -p /dev/shm)
    trap 'kill -KILL "$joiner" 2>/dev/null; wait 2>/dev/null; rm -rf -- "$data"; exit 0' TERM
    chrt --idle --pid 0 "$BASHPID"
    while :; do
        rm -rf -- "$data/joiner"
        cp -a -- "$prepared" "$data/joiner"
        start_node 5 DATA_DIR="$data/joiner" NODE_ID=joiner BOOTSTRAP_PEERS="$peers" \
            GENESIS_FILE="$scratch/node1/genesis.json"
        joiner=${pids[5]}
        until_true 600 has_reached 5 "$height" || true
        kill -KILL "$joiner" 2>/dev/null || true
        wait "$joiner" 2>/dev/null || true
    done
}

serving() {
    prepare_filled
    local state=${FIGURES_STATE:-1000000} blocks=2000 filled joiner peers=() number others report round with joining urls
    local copies=0 alone_rates=() alone_latencies=() rates=() latencies=() rate latency
    joiner=$("$bin/axolotl" keys init --json --data-dir "$scratch/prepared" | jq -r .peer_id)
    printf '\n$ %s\n' "axolotl bench fill --blocks $blocks --accounts $state --slots $state --keys node1 … node4"
    filled=$("$bin/axolotl" bench fill --blocks "$blocks" --accounts "$state" --slots "$state" --json \
        --keys "$scratch"/node{1..4})
    # It reads the genesis once, alone: what is measured is the copy.
    serves_after 5 0 DATA_DIR="$scratch/prepared" NODE_ID=joiner GENESIS_FILE="$scratch/node1/genesis.json"
    kill -TERM "${pids[5]}"
    wait "${pids[5]}" || true
    unset 'pids[5]'
    for number in 1 2 3 4; do
        peers+=("/ip4/127.0.0.1/tcp/$((node_ports + 3 * number))/p2p/$(jq -r ".validators[$number - 1].peer_id" <<<"$filled")")
    done
    others=$(IFS=,; echo "${peers[*]}")
    for number in 1 2 3 4; do
        start_node "$number" DATA_DIR="$scratch/node$number" ALLOW_PEERS="$joiner" \
            BOOTSTRAP_PEERS="$(IFS=,; unset "peers[$number - 1]"; echo "${peers[*]}")"
    done
    for number in 1 2 3 4; do
        until_true 60 has_reached "$number" $((blocks + 1)) || die "node$number stands: $(tail -n 3 "$scratch/node$number.log")"
    done
    urls=$(rpc_of 1),$(rpc_of 2),$(rpc_of 3),$(rpc_of 4)
    for ((round = 0; round < ${FIGURES_ROUNDS:-5}; round++)); do
        for with in no yes; do
            : >"$scratch/node5.log"
            joining=
            if [[ $with == yes ]]; then
                keep_joining "$scratch/prepared" "$blocks" "$others" &
                joining=$!
            fi
            report=$("$bin/axolotl" bench --rpc "$urls" --rate "${FIGURES_RATE:-500}" \
                --duration "${FIGURES_DURATION:-30}s" --json) || warn "something was not final"
            if [[ -n $joining ]]; then
                kill -TERM "$joining"
                wait "$joining" || true
            fi
            rate=$(jq '.finalised_per_s' <<<"$report")
            latency=$(jq '.final_ms.p50 // 0' <<<"$report")
            say "a state is served: $with; $rate per second, p50 $latency ms"
            if [[ $with == no ]]; then
                alone_rates+=("$rate") alone_latencies+=("$latency")
            else
                rates+=("$rate") latencies+=("$latency")
                copies=$((copies + $(copied_per_second "$scratch/node5.log" | wc -l)))
            fi
        done
    done
    ((copies > 0)) || warn "no copy was complete, so the ratios may show nothing: choose a longer FIGURES_DURATION"
    rate=$(median "${alone_rates[@]}") latency=$(median "${alone_latencies[@]}")
    printf '\n%s\n%s\n' \
        '| Median of | copies | finalised per second | of that without | final, p50 | of that without |' '|---|---|---|---|---|---|'
    printf '| %s | %s | %.1f | %s | %.1f ms | %s |\n' \
        "${#alone_rates[@]} loads" 0 "$rate" 1 "$latency" 1 \
        "${#rates[@]} while a state is served" "$copies" "$(median "${rates[@]}")" "$(ratio "$(median "${rates[@]}")" "$rate")" \
        "$(median "${latencies[@]}")" "$(ratio "$(median "${latencies[@]}")" "$latency")"
    clean_filled
}
