# This program beside another release, on the paths that users take. To be sourced by figures.sh.
# shellcheck shell=bash disable=SC2034,SC2154

gateway_url=http://127.0.0.1:${GATEWAY_PORT:-8545}

# Starts a chain of the program $subject: from its default template, or a development chain.
start_subject() { # template|development NODES
    new_home
    local genesis=()
    if [[ $1 == template ]]; then
        "$subject" genesis template --chain-id 4242 --dev --out "$scratch/genesis.json" 2>/dev/null
        genesis=(--genesis "$scratch/genesis.json")
    fi
    "$subject" up --detach --silent --nodes "$2" --home "$AXOLOTL_HOME" "${genesis[@]}" >/dev/null
}

# Prints one figure of the last report as a line of JSON.
record() { # NAME FILTER
    jq -c --arg name "$1" --arg side "$side" --argjson cores "$(nproc)" "$report_filters"'
        def checks: .signature_limit.recoveries_per_s / $cores / 1e6;
        def gateway_cpu: (.processes[] | select(.name == "gateway").cpu_us_per_transaction) * checks;
        { $name, $side, value: ('"$2"') }' "$scratch/report"
}

# Measures every figure once. The load always comes from this checkout's program.
compare_round() {
    local workload duration=--duration=${FIGURES_DURATION:-4}s
    for workload in transfer erc20 swap; do
        start_subject template 1
        bench_report --workload "$workload" --holders 500 --in-flight 2000 --batch 20 "$duration" >"$scratch/report"
        record "template, one validator: $workload per second" .finalised_per_s
        stop_chain
    done

    start_subject template 4
    bench_report --rpc "$gateway_url" --find-max --max-p99 500ms --rate 500 --senders 100 "$duration" >"$scratch/report"
    record "template, gateway: transfers per second at p99 <= 500 ms" '.rate // 0'
    stop_chain

    start_subject development 4
    bench_report --rate 10 "$duration" >"$scratch/report"
    record "validator CPU per block of one transfer, ms" 'node_cpu * .finalised / .blocks / 1000'
    bench_report --rpc "$gateway_url" --rate 600 "$duration" >"$scratch/report"
    record "gateway CPU per transfer, signature checks" gateway_cpu
    bench_report --rpc "$gateway_url" --rate 600 --batch 20 "$duration" >"$scratch/report"
    record "gateway CPU per transfer in batches of 20, signature checks" gateway_cpu
    bench_report --find-max --rate 700 "$duration" >"$scratch/report"
    record "nodes' ports: share of the signature limit at p99 <= 200 ms" '.of_signature_limit // 0'
    record "node RSS at that rate, MB" '[.report | nodes[].rss_mb_max] | max // 0'
    stop_chain
}

compare() {
    need_jq
    [[ -x ${FIGURES_BASELINE:-} ]] || die "compare needs FIGURES_BASELINE, the path of the program to compare with" \
        "Build one from a release: git worktree add ../baseline c010081, then cargo build --release there."
    need_program
    bin=$(binaries)
    local round samples
    samples=$(
        # A command substitution does not inherit it.
        set -e
        for ((round = 0; round < ${FIGURES_ROUNDS:-3}; round++)); do
            side=baseline subject=$FIGURES_BASELINE compare_round
            side=current subject=$program compare_round
        done
    )
    printf '\n%s\n%s\n' "| Median of ${FIGURES_ROUNDS:-3} | Baseline | Current | Ratio |" '|---|---|---|---|'
    jq -rs '
        def median($side): [.[] | select(.side == $side).value] | sort | .[(length - 1) / 2 | floor];
        def shown: if . >= 50 then round else . * 100 | round / 100 end;
        to_entries | group_by(.value.name) | sort_by(.[0].key)[] | map(.value) |
        median("baseline") as $baseline | median("current") as $current |
        "| \(.[0].name) | \($baseline | shown) | \($current | shown) | \(if $baseline > 0 then $current / $baseline | shown else "-" end) |"
        ' <<<"$samples"
}
