#!/usr/bin/env bash
# The figures of docs/benchmarks.md, each with the command that it comes from.
set -euo pipefail
# shellcheck source=scripts/lib/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/common.sh"
# shellcheck source=scripts/lib/growth.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/growth.sh"
# shellcheck source=scripts/lib/fleet.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/fleet.sh"
# shellcheck source=scripts/lib/spares.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/spares.sh"
# shellcheck source=scripts/lib/speed.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/speed.sh"
# shellcheck source=scripts/lib/compare.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/compare.sh"
# shellcheck source=scripts/lib/backup.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/backup.sh"
# shellcheck source=scripts/lib/history.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/history.sh"

usage() {
    cat <<'TEXT'
Usage: ./scripts/figures.sh [PART]...

Measures what docs/benchmarks.md shows, on new chains of local validators that are removed
afterwards, and prints each command with its result. Where a figure has a baseline in the same run,
its ratio to it is printed: only ratios can be compared between machines. Without an argument:
everything but compare, memory, speed, steady, scale, simulated, distance, failover, methods and releases.
Loads run without the address index and with 30 minutes of state, as on a chain from a template, unless ADDRESS_INDEX or
STATE_HISTORY is set. `history` uses the defaults of a development chain.

  compare     speed on the paths that users take, as medians; with FIGURES_BASELINE beside another release, in alternating
              runs of 15 minutes in all. Fails when a ratio is beyond its bound in scripts/lib/figures.json. Its rows:
                template  rates of one validator on the default template, and the share of the cores in use
                goodput   highest rate of four such validators through the gateway
                receipt   send and receipt with web3.py, at a node and at the gateway
                gateway   the gateway's CPU for a transfer
                nodes     highest rate, CPU and memory of four validators at their own ports
                state     serial time of a transfer among a million accounts, and memory
                overload  only on request: `nodes`, latency below the highest rate, goodput above it, and the rate of
                          token transfers. Writes a plot to docs/highest-rate.svg
  load        latency, CPU and memory at 0, 10, 1000 and 2000 transfers per second; 4 minutes
  highest     the highest sustained rate of each workload, over the signature limit and over that of
              transfers; 15 minutes
  speed       `compare` with the row `overload`, in five rounds with steps of 5 s; 20 minutes
  steady      an hour at 80 % of the highest rate. Fails when a round ends without a block, or a validator is replaced
  scale       finality, CPU and bytes with 4, 7, 10 and 16 validators; 4 minutes
  simulated   the same with up to 100 validators in the simulator, by a model of costs; 1 minute
  distance    finality and throughput with round trips of 50 and 150 ms and 1 % loss; needs root; 3 minutes
  failover    registry replicas on three machines: time until a standby acts, until blocks follow the loss of a machine, and
              until healing resumes with etcd's quorum; needs root and micromamba; 4 minutes
  methods     latency of each kind of read, beside few and many transactions; 1 minute
  growth      on chains of 10,000 to 1,000,000 blocks, accounts and slots, under 100 transfers per second: start after
              kill -9, from the end of a validator until another one votes, how fast a state is copied, memory; an estimated
              20 minutes. Writes the plot of all chains so far to docs/growth.svg
  spares      with spares, under 100 transfers per second: a stopped leader's replacement among 10,000 and 1,000,000 accounts
              (FIGURES_SIZES), and the next receipt after two of four are stopped; three times each (FIGURES_ROUNDS); 4 minutes
  serving     transfers per second and latency while a state of 3,000,000 accounts and slots is copied from the
              validators, over those without; 6 minutes
  backup      transfers per second while backups run, over those without; then restores one and compares the state root.
              FIGURES_ROUNDS (3) pairs of loads of FIGURES_DURATION (6) seconds; 2 minutes
  import      time and peak memory of `genesis import` for dumps of 250,000 and 1,000,000 accounts (FIGURES_SIZES), and for one
              contract with as many slots. Fails above 200 MB, or when the time is not linear; 2 minutes
  memory      memory of every process under steady load; an hour. Writes the samples to
              memory.csv in the target directory, and the plot to docs/memory-500.svg
  state-root  cost of state roots over large contracts; 20 minutes
  hostile     execution time of the slowest transactions; 5 minutes
  scenarios   late joiner and killed leader, by the long runs of their tests; 10 minutes
  gateway     what the gateway adds to a request, its calls per core beside those of a node, its memory with 2,000
              idle connections, sends by ethers, and `axolotl up` to the first receipt; an estimated 5 minutes
  subscribers latency and memory with and without 1,000 WebSocket subscribers, on a chain with a block interval of
              250 ms, and through the gateway while each node is killed in turn; an estimated 5 minutes
  logs        searches for logs over chains of 10,000 to 1,000,000 blocks; 10 minutes, and some GB of disk
  history     the first, middle and last page of an address with 10,000 and with 100,000 transactions (FIGURES_SIZES), sent at
              2,000 per second (FIGURES_RATE), through the gateway; memory of the registry; 2 minutes
  traces      latency with and without 50 traces at once; 1 minute
  metrics     share of a node's CPU that its metrics take at 1,000 transfers per second; 1 minute
  dashboards  memory and CPU of the registry, and heartbeats, with and without 200 open dashboards; 1 minute
  reads       latency of reads through the gateway and number of observers, from 25 to 400 reads a second and around the
              threshold of one more observer, in containers of 0.15 cores each; 15 minutes
  releases    latency under 500 transfers per second while all nodes are upgraded from the release of the commit before to this
              one, and on to one with a newer protocol; 5 minutes, and an estimated 20 to build the two others

Environment:
  FIGURES_BASELINE  the program that `compare` measures beside this one
  FIGURES_ROWS      rows of `compare`, separated by blanks (default: all but overload)
  FIGURES_DURATION  seconds of `memory` and `steady` (default: 3600), of each step of `highest` (10) and `speed` (5), or of each
                    load of `scale` and `methods` (15), of `subscribers`, `traces`, `metrics`, `dashboards` and `reads` (30), of
                    `serving` (4), of `compare` (3), or of `releases` (60)
  FIGURES_RATE      transfers per second of `memory` and `releases` (default: 500), of `serving` (20), or of `steady` (measured)
  FIGURES_PREVIOUS, FIGURES_NEXT
                    programs of `releases` that are built already; both or none
  FIGURES_WORKLOADS workloads of `highest` (default: transfer erc20 erc20-hot swap create)
  FIGURES_SIZES     blocks of the chains of `logs` (default: 10000 100000 1000000), or validators of `scale` (4 7 10 16)
  FIGURES_CHAINS    chains of `growth`: blocks, a colon, and accounts with as many slots (default: 10000:10000 100000:100000
                    10000:1000000 1000000:1000000)
  FIGURES_ROUNDS    validators that `growth` ends on each chain, chains of `speed`, copies of `serving`, and starts of
                    `gateway` (default: 5); rounds of `compare` (3)
  FIGURES_PLOT      file for the plot of `overload` (default: docs/highest-rate.svg)
  FIGURES_STATE     accounts of `serving`, and slots (default: 3000000)
  REGISTRY_PORT     port of the registry (default: 9090)
  AXOLOTL_BIN       directory with a program built elsewhere (default: build it here)
  CARGO_TARGET_DIR  where it is built (default: ~/.cache/axolotl/target)
TEXT
}

# Whether nodes are processes or containers, as the start and stop scripts take it.
mode=--local

need_jq() {
    have jq || die "jq is missing; on Debian or Ubuntu: apt-get install jq"
}

# Prints a command and runs it.
show() {
    printf '\n$ %s\n' "$*"
    "$@"
}

stop_chain() {
    trap - EXIT
    [[ -z ${sampler:-} ]] || kill "$sampler" 2>/dev/null || true
    sampler=
    "$repository/scripts/stop-auto-scaling.sh" "$mode" --wipe >/dev/null || true
    rm -rf -- "$scratch"
}

# Makes a directory for a chain, which `stop_chain` removes.
new_home() {
    scratch=$(mktemp -d)
    export AXOLOTL_HOME=$scratch/chain
    trap stop_chain EXIT
}

# Runs a command that starts a development chain, with the storage defaults of other chains and of earlier releases.
with_plain_storage() {
    ADDRESS_INDEX=${ADDRESS_INDEX:-false} STATE_HISTORY=${STATE_HISTORY:-30m} "$@"
}

start_chain() {
    new_home
    with_plain_storage "$repository/scripts/start-auto-scaling.sh" "$mode" >/dev/null
    bin=$(binaries)
}

load() {
    start_chain
    show "$bin/axolotl" bench --registry "$registry_url" --rate 0 --duration 60s
    show "$bin/axolotl" bench --registry "$registry_url" --rate 10 --duration 60s
    show "$bin/axolotl" bench --registry "$registry_url" --rate 1000 --duration 30s
    show "$bin/axolotl" bench --registry "$registry_url" --rate 2000 --duration 15s
    stop_chain
}

# A quotient with two decimals.
ratio() {
    awk -v a="$1" -v b="$2" 'BEGIN { if (b > 0) printf "%.2f", a / b; else printf "-" }'
}

highest() {
    need_jq
    local workload report rate transfers=0 rows=()
    for workload in ${FIGURES_WORKLOADS:-transfer erc20 erc20-hot swap create}; do
        # A chain of its own: none pays for the state of another.
        start_chain
        report=$(bench_report --find-max --workload "$workload" --duration "${FIGURES_DURATION:-10}s")
        stop_chain
        rate=$(jq '.rate // 0' <<<"$report")
        [[ $workload != transfer ]] || transfers=$rate
        rows+=("$(jq -r --arg name "$workload" --arg ratio "$(ratio "$rate" "$transfers")" "$report_filters"'
            .report as $best |
            "| \($name) | \(.rate // 0 | round) | \(.of_signature_limit // 0 | . * 100 | round / 100) | \($ratio)" +
            " | \($best.final_ms.p50 | ms) | \($best.final_ms.p99 | ms)" +
            " | \($best | node_cpu | round) us |"' <<<"$report")")
    done
    printf '\n%s\n%s\n' \
        '| Workload | per second | of the signature limit | of transfers | p50 | p99 | CPU of a node for each |' \
        '|---|---|---|---|---|---|---|'
    printf '%s\n' "${rows[@]}"
}

memory() {
    have python3 || die "python3 is missing; on Debian or Ubuntu: apt-get install python3"
    local rate=${FIGURES_RATE:-500} duration=${FIGURES_DURATION:-3600}
    # How long the bench may sign beforehand: 1,500 transfers a second, and starting and draining.
    local signing_s=$((120 + rate * duration / 1500))
    start_chain
    mkdir -p -- "$CARGO_TARGET_DIR"
    local samples=$CARGO_TARGET_DIR/memory.csv image=$repository/docs/memory-$rate.svg rpc failed=
    rpc=$(curl --noproxy '*' -sSf "$registry_url/status" | grep -o '"rpc_url":"[^"]*"' | cut -d'"' -f4 | sort | head -n 1)
    printf '\n$ %s\n' "python3 scripts/lib/memory.py sample $AXOLOTL_HOME $rpc $samples $((duration + signing_s)) &"
    python3 "$repository/scripts/lib/memory.py" sample "$AXOLOTL_HOME" "$rpc" "$samples" $((duration + signing_s)) &
    sampler=$!
    show "$bin/axolotl" bench --registry "$registry_url" --rate "$rate" --duration "${duration}s" || failed=1
    show python3 "$repository/scripts/lib/memory.py" plot "$samples" "$image" \
        "Resident memory, $rate transfers per second"
    stop_chain
    [[ -z $failed ]] || die "the bench failed, see above"
}

import() {
    have python3 || die "python3 is missing; on Debian or Ubuntu: apt-get install python3"
    need_program
    # shellcheck disable=SC2086 # several sizes
    show python3 "$repository/scripts/lib/imports.py" "$(binaries)/axolotl" ${FIGURES_SIZES:-250000 1000000}
}

# A benchmark of the ledger.
ledger() {
    need_cargo
    cd "$repository"
    show cargo bench -p axolotl-ledger --bench "$1"
}

# Runs tests that print what they measure, one after the other; prints that as rows.
measured_by() {
    need_cargo
    # Tests start the program, and do not build it.
    AXOLOTL_PROFILE=release build_program
    printf '\n$ %s\n\n%s\n%s\n' "cargo test $*" '| What | Figure |' '|---|---|'
    (cd "$repository" && cargo test --release --workspace --locked "$@" --test-threads=1 --nocapture) |
        sed -nE 's/.*MEASURED ([^:]+): (.*)/| \1 | \2 |/p'
}

scenarios() {
    AXOLOTL_SOAK=1 measured_by --test scenarios -- a_node_with_an_empty_disk the_next_block_comes_soon
}

failover() {
    # shellcheck source=scripts/lib/conda.sh
    . "$repository/scripts/lib/conda.sh"
    need_etcd
    AXOLOTL_SOAK=1 measured_by --test scenarios -- replicas::
}

distance() {
    AXOLOTL_SOAK=1 measured_by --test scenarios -- distant_validators
}

simulated() {
    AXOLOTL_SOAK=1 measured_by --test simulation -- scale::
}

# Starts a new chain of $1 validators, and sets `took` to the seconds until a first transfer has its receipt.
first_receipt() {
    local began hash url=http://127.0.0.1:${GATEWAY_PORT:-8545} account=\"0xf39fd6e51aad88f6f4ce6ab8827279cfffb92266\"
    new_home
    began=$EPOCHREALTIME
    "$bin/axolotl" up --detach --json --nodes "$1" >/dev/null
    hash=$(rpc_call "$url" eth_sendTransaction "{\"from\":$account,\"to\":$account}")
    until_true 20 rpc_call "$url" eth_getTransactionReceipt "\"$hash\"" >/dev/null || die "$hash has no receipt"
    took=$(seconds_since "$began")
    stop_chain
}

gateway() {
    need_jq
    local nodes round took times
    measured_by --test scenarios -- the_gateway_costs_little a_program_and_a_wallet a_chain_with_fees
    bin=$(binaries)
    for nodes in 1 4; do
        times=()
        for ((round = 0; round < ${FIGURES_ROUNDS:-5}; round++)); do
            first_receipt "$nodes"
            times+=("$took")
        done
        mapfile -t times < <(printf '%s\n' "${times[@]}" | sort -n)
        say "| \`axolotl up --nodes $nodes\` to the first receipt | median ${times[${#times[@]} / 2]} s of ${#times[@]}," \
            "longest ${times[-1]} s |"
    done
}

# Runs a load with these further arguments, and appends its row. `alone` is the latency of the last one without any.
add_load() {
    local load=$1 with=$2 report latency
    printf '\n$ %s\n' "axolotl bench $load$with"
    # shellcheck disable=SC2086 # several arguments
    report=$("$bin/axolotl" bench --registry "$registry_url" $load$with \
        --duration "${FIGURES_DURATION:-30}s" --json) || warn "$load$with: something was not final, or missed"
    latency=$(jq '.final_ms.p50 // 0' <<<"$report")
    [[ -n $with ]] || alone=$latency
    wait
    rows+=("$(jq -r --arg load "$load$with" --arg ratio "$(ratio "$latency" "$alone")" \
        --arg gateway "$(cat "$scratch/gateway" 2>/dev/null)" "$report_filters"'
        [nodes[].rss_mb_max] as $memory | .subscribers as $all |
        "| `\($load)` | \(.final_ms.p50 | ms) | \($ratio)" +
        " | \(if $gateway == "" then $memory | max // 0 | round else $gateway end) MB" +
        " | \($all.frames // "-") | \($all.missing // "-") | \($all.duplicates // "-")" +
        " | \([$all.cut // {} | .[]] | add // 0)" +
        " | \($all.delay_ms.p50 | ms) | \($all.delay_ms.p99 | ms) |"' <<<"$report")")
}

# Kills each validator (-9) when the one before votes again, once the load of a bench has started. Prints the gateway's memory, MB.
kill_in_turn() {
    local height label start
    height=$(shown .height)
    # The bench signs everything first; until then a block comes every 5 s.
    while (($(shown .height) < height + 20)); do sleep 0.2; done
    for label in node1 node2 node3 node4; do
        start=$(shown ".nodes.$label.incarnation")
        kill -KILL "$(shown ".nodes.$label.runtime.pid")"
        until [[ $(shown ".nodes.$label | .voting and .incarnation > $start") == true ]]; do sleep 0.2; done
    done
    curl --noproxy '*' -sSf "$1/metrics" |
        awk '$1 == "axolotl_gateway_resident_memory_bytes" { printf "%.0f", $2 / 1e6 }'
}

subscribers() {
    need_jq
    local load with alone rows=() gateway=http://127.0.0.1:${GATEWAY_PORT:-8545}
    MIN_BLOCK_INTERVAL=250ms start_chain
    # Tokens have a log each, which goes to every subscriber; transfers have none.
    for load in "--workload erc20 --rate 20" "--rate 500"; do
        add_load "$load" ""
        add_load "$load" " --subscribers 1000"
    done
    for with in "" " --subscribers 1000"; do
        kill_in_turn "$gateway" >"$scratch/gateway" &
        add_load "--rate 500 --rpc $gateway" "$with"
    done
    stop_chain
    printf '\n%s%s\n%s\n' \
        '| Load | final, p50 | of that without | memory of a node, or of the gateway | frames | missing | duplicates | cut ' \
        '| to a frame, p50 | p99 |' \
        '|---|---|---|---|---|---|---|---|---|---|'
    printf '%s\n' "${rows[@]}"
}

# Searches a whole chain for logs of one contract, by 20 topics from this one on. Prints how many logs there were at most, and
# the median and the longest time.
search_logs() {
    local topic body ends=('' ',"toBlock":"latest"')
    for topic in $(seq "$1" $(($1 + 19))); do
        # The first contract of a filled chain. It logs the slot that it writes to. In turn as web3.py's
        # `get_logs(from_block=0)` asks, and as ethers' `queryFilter` does.
        body=$(printf '{"address":"0xfc%038d","topics":["0x%064x"],"fromBlock":"0x0"%s}' 0 "$topic" "${ends[topic % 2]}")
        body="{\"jsonrpc\":\"2.0\",\"id\":1,\"method\":\"eth_getLogs\",\"params\":[$body]}"
        curl --noproxy '*' -sSf -H 'content-type: application/json' -d "$body" -o "$scratch/answer" \
            -w '%{time_total} ' "$(rpc_of 1)" || exit 1
        jq '.result | if . == null then error("no logs") else length end' "$scratch/answer" || exit 1
    done | sort -n | awk '
        { ms[NR] = 1000 * $1; if ($2 > most) most = $2 }
        END { printf "%d | %.1f ms | %.1f ms", most, ms[int((NR + 1) / 2)], ms[NR] }'
}

logs() {
    prepare_filled
    local size took found nothing rows=()
    for size in ${FIGURES_SIZES:-10000 100000 1000000}; do
        show "$bin/axolotl" bench fill --blocks "$size" --slots 20000 --keys "$scratch/$size"
        serves_after 1 "$size" DATA_DIR="$scratch/$size"
        found=$(search_logs 0)
        # No slot has such a number.
        nothing=$(search_logs 1000000000)
        rows+=("| $size | $found | ${nothing#* | } |")
        end_nodes
        rm -rf -- "${scratch:?}/$size"
    done
    printf '\n%s\n%s\n' \
        '| Blocks | logs found | address and topic: median | longest | without a match: median | longest |' \
        '|---|---|---|---|---|---|'
    printf '%s\n' "${rows[@]}"
    clean_filled
}

traces() {
    need_jq
    start_chain
    local with report latency alone='' urls traced count=0 to rows=()
    mapfile -t urls < <(shown '.nodes[].rpc_url')
    # Transfers go to the other nodes: what is measured is the chain, not a busy node's answers.
    traced=${urls[-1]}
    unset 'urls[-1]'
    # JUMPDEST, PUSH0, JUMP: only a limit ends it.
    to=0x00000000000000000000000000000000000000c1
    jq -n --arg to "$to" '{ jsonrpc: "2.0", id: 1, method: "debug_traceCall", params: [{ to: $to }, "latest",
        { tracer: "callTracer", stateOverrides: { ($to): { code: "0x5b5f56" } } }] }' >"$scratch/trace.json"
    curl --noproxy '*' -sSf -H 'content-type: application/json' -d "@$scratch/trace.json" "$traced" |
        jq -e .result.error >/dev/null || die "traces: the call was not traced up to its limit"
    for with in none '50 at once'; do
        if [[ $with != none ]]; then
            # One process: starting one for each call would take more of the machine than the traces do.
            curl --noproxy '*' -sN --parallel --parallel-immediate --parallel-max 50 -H 'content-type: application/json' \
                -d "@$scratch/trace.json" "$traced/?[1-1000000]" >"$scratch/traced" 2>/dev/null &
            sampler=$!
        fi
        printf '\n$ %s\n' "axolotl bench --rate 100 # traces: $with"
        report=$("$bin/axolotl" bench --registry "$registry_url" --rpc "$(IFS=,; echo "${urls[*]}")" --rate 100 \
            --duration "${FIGURES_DURATION:-30}s" --json) || warn "traces: $with: something was not final"
        [[ $with == none ]] || count=$(jq -rs '"\(map(select(.result)) | length) of \(length)"' "$scratch/traced")
        latency=$(jq '.final_ms.p50 // 0' <<<"$report")
        alone=${alone:-$latency}
        rows+=("$(jq -r --arg with "$with" --arg count "$count" --arg ratio "$(ratio "$latency" "$alone")" "$report_filters"'
            "| \($with) | \($count) | \(.final_ms.p50 | ms) | \($ratio) | \(.final_ms.p99 | ms) |"' <<<"$report")")
    done
    stop_chain
    printf '\n%s\n%s\n' '| Traces | finished in time | final, p50 | of that without | p99 |' '|---|---|---|---|---|'
    printf '%s\n' "${rows[@]}"
}

# The value of one series of the registry.
registry_metric() {
    curl --noproxy '*' -sSf "$registry_url/metrics" | awk -v name="$1" '$1 == name { print $2 }'
}

# How often a node has counted anything: the sum of its counters, and of the observations of its histograms. Bytes are counted
# many at a time.
updates_of() {
    curl --noproxy '*' -sSf "$1/metrics" | awk '$1 ~ /_(total|count)([{]|$)/ && $1 !~ /bytes/ { sum += $NF } END { printf "%.0f\n", sum }'
}

# CPU time of a process, in ticks.
ticks_of() {
    awk '{ print $14 + $15 }' "/proc/$1/stat"
}

metrics() {
    need_jq
    need_cargo
    local each url updates report pid ticks scrapes=1000
    each=$(cd "$repository" && cargo bench --quiet --locked -p axolotl-metrics --bench updates)
    start_chain
    url=$(curl --noproxy '*' -sSf "$registry_url/status" | jq -r .nodes.node1.http_url)
    updates=$(updates_of "$url")
    printf '\n$ %s\n' "axolotl bench --rate 1000"
    report=$("$bin/axolotl" bench --registry "$registry_url" --rate 1000 \
        --duration "${FIGURES_DURATION:-30}s" --json) || warn "metrics: something was not final"
    updates=$(($(updates_of "$url") - updates))
    pid=$(jq '.processes[] | select(.name == "node1") | .pid' <<<"$report")
    ticks=$(ticks_of "$pid")
    # One connection, as Prometheus has.
    curl --noproxy '*' -sSf -o /dev/null "$url/metrics?[1-$scrapes]"
    ticks=$(($(ticks_of "$pid") - ticks))
    stop_chain
    printf '\n%s\n%s\n' \
        '| CPU of a node | updates for each transfer | their share | a scrape | its share, every 5 s | both |' \
        '|---|---|---|---|---|---|'
    jq -r --argjson each "$each" --argjson updates "$updates" \
        --argjson scrape "$(awk -v t="$ticks" -v hz="$(getconf CLK_TCK)" -v n="$scrapes" 'BEGIN { print t / hz / n }')" '
        def percent: "\(. * 10000 | round / 100) %";
        .finalised as $all | .processes[] | select(.name == "node1") |
        ($updates * $each / 1000 / (.cpu_us_per_transaction * $all)) as $counting |
        ($scrape / 5 / (.cpu_percent / 100)) as $scraping |
        "| \(.cpu_percent | round) % | \($updates / $all | round) of \($each) ns | \($counting | percent)" +
        " | \($scrape * 100000 | round / 100) ms | \($scraping | percent) | \($counting + $scraping | percent) |"' <<<"$report"
}

dashboards() {
    need_jq
    start_chain
    local with beats began report own rows=() refused=
    for with in 0 200; do
        if ((with)); then
            # A process each: the registry refuses some of as many requests as one curl sends in the same instant.
            seq "$with" | xargs -P "$with" -I '{}' curl --noproxy '*' -sN -o /dev/null "$registry_url/live" &
            sampler=$!
            # Each page also reads samples and incidents every 10 s. The loop ends with the registry.
            while curl --noproxy '*' -sf -o /dev/null "$registry_url/livez"; do
                seq "$with" | xargs -P 20 -I '{}' curl --noproxy '*' -s -o /dev/null -o /dev/null \
                    "$registry_url/samples?range=1h" "$registry_url/incidents" || true
                sleep 10
            done &
            sleep 6
            # There is no place for one more.
            refused=$(curl --noproxy '*' -s -m 1 -o /dev/null -w '%{http_code}' "$registry_url/live" || true)
            [[ $refused == 503 ]] || die "dashboards: fewer than $with are open"
        fi
        beats=$(registry_metric axolotl_registry_heartbeats_total)
        began=$EPOCHREALTIME
        printf '\n$ %s\n' "axolotl bench --rate 100 # dashboards: $with"
        report=$("$bin/axolotl" bench --registry "$registry_url" --rate 100 \
            --duration "${FIGURES_DURATION:-30}s" --json) || warn "dashboards: $with: something was not final"
        beats=$(($(registry_metric axolotl_registry_heartbeats_total) - beats))
        beats=$(awk -v beats="$beats" -v time="$(seconds_since "$began")" 'BEGIN { printf "%.1f", 60 * beats / time }')
        # RSS includes the pages of the program, which the nodes share and the kernel can drop.
        own=$(awk '/^(Pss|Anonymous):/ { printf "%.0f MB | ", $2 * 1024 / 1e6 }' \
            "/proc/$(jq -e '.processes[] | select(.name == "registry").pid' <<<"$report")/smaps_rollup")
        rows+=("$(jq -r --arg with "$with" --arg beats "$beats" --arg own "$own" '
            .processes[] | select(.name == "registry") |
            "| \($with) | \(.rss_mb_max | round) MB | \($own)\(.cpu_percent * 10 | round / 10) % | \($beats) |"' <<<"$report")")
    done
    stop_chain
    printf '\n%s\n%s\n' "| Dashboards | RSS of the registry | PSS | anonymous | CPU | heartbeats a minute |" '|---|---|---|---|---|---|'
    printf '%s\n' "${rows[@]}"
}

for argument in "$@"; do
    case $argument in
    -h | --help)
        usage
        exit 0
        ;;
    load | highest | growth | serving | memory | state-root | hostile | scenarios | gateway | subscribers | logs | traces | metrics | dashboards | \
        spares | backup | history | import | compare | speed | steady | scale | simulated | distance | failover | methods | reads | releases) ;;
    *)
        warn "unknown argument: $argument"
        usage >&2
        exit 2
        ;;
    esac
done
(($#)) || set -- load highest growth spares serving backup import state-root hostile scenarios gateway subscribers logs \
    history traces metrics dashboards reads

say "commit $(git -C "$repository" rev-parse --short HEAD 2>/dev/null || echo unknown), $(date -u +%Y-%m-%d)," \
    "$(nproc) cores, $(uname -sr)"
for part in "$@"; do
    case $part in
    state-root) ledger state_root ;;
    hostile) ledger hostile ;;
    history) address_history ;;
    *) "$part" ;;
    esac
done
