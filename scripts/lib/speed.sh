# Reports of loads; how steady a chain is, and what more validators and reads cost. To be sourced by figures.sh.
# shellcheck shell=bash disable=SC2154

# What the filters for reports share: the processes of the nodes, the mean CPU time of one for a transaction, and a time as text.
report_filters='
    def nodes: [.processes[]? | select(.name | startswith("node"))];
    def node_cpu: [nodes[].cpu_us_per_transaction // 0] | add / ([length, 1] | max);
    def ms: if . == null then "-" elif . >= 100 then "\(round) ms" else "\(. * 10 | round / 10) ms" end;'

# Runs `axolotl bench` with these arguments, and prints its report. One with transactions that are not final is a figure, too.
bench_report() {
    printf '$ %s\n' "axolotl bench $*" >&2
    "$bin/axolotl" bench --registry "$registry_url" --json "$@" 2>>"$scratch/bench.log" ||
        warn "something was not final: $(tail -n 1 "$scratch/bench.log")"
}

# The sum of the series of all nodes whose name and labels match a regular expression.
sum_of_nodes() {
    local url
    for url in $(shown '.nodes[].http_url'); do curl --noproxy '*' -sSf -m 5 "$url/metrics"; done |
        awk -v series="$1" '$1 ~ series { sum += $NF } END { printf "%.0f\n", sum }'
}

# Fails when a validator is suspected or replaced under a long load.
steady() {
    need_jq
    local rate=${FIGURES_RATE:-} left=${FIGURES_DURATION:-3600} part late=0 epoch
    if [[ -z $rate ]]; then
        start_chain
        rate=$(bench_report --find-max --duration 5s | jq '.rate * 0.8 | round')
        stop_chain
    fi
    start_chain
    printf '\n%s\n%s\n' '| Seconds left | offered per second | finalised | p50 | p99 | not final | CPU of a node for each | largest node | late rounds so far |' \
        '|---|---|---|---|---|---|---|---|---|'
    while ((left > 0)); do
        # The transactions of a part are signed beforehand, and lie in memory.
        part=$((left < 300 ? left : 300))
        left=$((left - part))
        bench_report --rate "$rate" --duration "${part}s" >"$scratch/report"
        late=$(sum_of_nodes '^axolotl_consensus_late_rounds_total')
        jq -r --arg left "$left" --arg late "$late" "$report_filters"'
            "| \($left) | \(.offered_per_s | round) | \(.finalised_per_s | round) | \(.final_ms.p50 | ms) | \(.final_ms.p99 | ms)" +
            " | \(.accepted - .finalised) | \(node_cpu | round) us | \([nodes[].rss_mb_max] | max | round) MB | \($late) |"' "$scratch/report"
    done
    epoch=$(shown .epoch)
    say "$(shown .height) blocks, $late late rounds summed over the nodes, epoch $epoch"
    # What may explain them; the logs go with the chain.
    grep -hE ' (WARN|ERROR) |more than one round' "$AXOLOTL_HOME"/nodes/*/log/node.log | sort | tail -n 100 || true
    stop_chain
    ((late == 0 && epoch == 0)) || die "a validator was suspected although all of them worked"
}

has_voters() { (($(voters | wc -w) == $1)); }

# Runs a load, and prints its median latency, and the CPU time and the bytes sent of a node for each of `$1`: blocks, or finalised.
cost_of() {
    local unit=$1 sent='^libp2p_bandwidth_bytes_total.*Outbound' before
    shift
    before=$(sum_of_nodes "$sent")
    # Few senders: the bytes of their funding are counted, too.
    bench_report --senders 10 "$@" >"$scratch/report"
    jq -r --arg unit "$unit" --argjson bytes "$(($(sum_of_nodes "$sent") - before))" "$report_filters"'
        " \(.final_ms.p50 | ms) | \(node_cpu * .finalised / .[$unit] | round) us | \($bytes / (nodes | length) / .[$unit] | round) |"
        ' "$scratch/report"
}

scale() {
    need_jq
    local size rows=() duration=${FIGURES_DURATION:-15}s
    for size in ${FIGURES_SIZES:-4 7 10 16}; do
        MAX_NODES=$size TARGET_NODES=$size start_chain
        until_true 180 has_voters "$size" || die "not all of $size validators vote: $(voters)"
        rows+=("| $size |$(cost_of blocks --rate 4 --duration "$duration")$(cost_of finalised --rate 500 --duration "$duration"
        ) $(sum_of_nodes '^axolotl_consensus_late_rounds_total') |")
        stop_chain
    done
    printf '\n%s%s\n%s\n' '| Validators | 4 transfers a second: final, p50 | CPU of a node for each block | bytes sent ' \
        '| 500 a second: final, p50 | CPU of a node for each transfer | bytes sent | late rounds |' '|---|---|---|---|---|---|---|---|'
    printf '%s\n' "${rows[@]}"
}

methods() {
    need_jq
    local load rows=()
    start_chain
    # The same 1,000 reads a second, beside 10 and 1,000 token transfers.
    for load in "--rate 1010 --reads 0.99" "--rate 2000 --reads 0.5"; do
        # shellcheck disable=SC2086 # several arguments
        rows+=("$(bench_report --workload erc20 $load --duration "${FIGURES_DURATION:-15}s" | jq -r "$report_filters"'
            (.offered_per_s | round) as $beside | .reads.latency_ms | to_entries[] |
            "| `\(.key)` | \($beside) | \(.value.p50 | ms) | \(.value.p99 | ms) |"')")
    done
    stop_chain
    printf '\n%s\n%s\n' '| Method | token transfers per second beside it | p50 | p99 |' '|---|---|---|---|'
    printf '%s\n' "${rows[@]}" | sort -s -k 2,2
}
