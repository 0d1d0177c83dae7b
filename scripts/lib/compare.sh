# The speed of this program on the paths that users take, alone or beside another release. To be sourced by figures.sh.
# Each `compare_*` function runs once for each side and round, in a subshell, and records figures that figures.json describes.
# shellcheck shell=bash disable=SC2016,SC2034,SC2154

gateway_url=http://127.0.0.1:${GATEWAY_PORT:-8545}
large_state_accounts=1000000

# Starts a chain of the program $subject: from its default template, or a development chain.
start_subject() { # template|development NODES
    new_home
    local genesis=()
    if [[ $1 == template ]]; then
        "$subject" genesis template --chain-id 4242 --dev --out "$scratch/genesis.json" 2>/dev/null
        genesis=(--genesis "$scratch/genesis.json")
    fi
    with_plain_storage "$subject" up --detach --silent --nodes "$2" --home "$AXOLOTL_HOME" "${genesis[@]}" >/dev/null
}

# Runs a load for `$1` times the duration, and keeps its report. The load always comes from this checkout's program.
run_load() { # TIMES ARGUMENT...
    bench_report "${@:2}" --duration "$(($1 * duration))s" >"$scratch/report"
}

# Records the figures that a filter makes of the last report.
record() { # FILTER
    jq -c --arg side "$side" --argjson cores "$(nproc)" "$report_filters"'
        def checks_per_us: .signature_limit.recoveries_per_s / $cores / 1e6;
        def gateway_cpu: (.processes[] | select(.name == "gateway").cpu_us_per_transaction) * checks_per_us;
        '"$1"' | to_entries[] | . + { $side }' "$scratch/report" >>"$work/samples"
}

compare_template() {
    local workload
    for workload in transfer erc20 swap; do
        start_subject template 1
        run_load 1 --workload "$workload" --holders 500 --in-flight 2000 --batch 20
        record '{ (.workload + "_rate"): .finalised_per_s, (.workload + "_cores"): ([.processes[].cpu_percent] | add / 100 / $cores) }'
        stop_chain
    done
}

compare_goodput() {
    start_subject template 4
    run_load 1 --rpc "$gateway_url" --find-max --max-p99 500ms --rate 800 --senders 100
    record '{ gateway_rate: (.rate // 0) }'
    stop_chain
}

# A template chain has few blocks at this rate: the load generator reads each through the gateway, which counts, too.
compare_gateway() {
    start_subject template 4
    run_load 1 --rpc "$gateway_url" --rate 600 --senders 100
    record '{ gateway_cpu: gateway_cpu }'
    run_load 1 --rpc "$gateway_url" --rate 600 --senders 100 --batch 20
    record '{ gateway_batch_cpu: gateway_cpu }'
    stop_chain
}

# Installs the web3.py that the tests of clients pin.
prepare_receipt() {
    web3=$CARGO_TARGET_DIR/web3-venv
    [[ -x $web3/bin/pip ]] || python3 -m venv "$web3" ||
        die "no Python environment can be made; on Debian or Ubuntu: apt-get install python3-venv"
    "$web3/bin/python" -m pip install --quiet --disable-pip-version-check --constraint "$repository/tests/clients/requirements.txt" web3
}

compare_receipt() {
    start_subject development 4
    "$web3/bin/python" "$repository/scripts/lib/receipt.py" "$(shown .nodes.node1.rpc_url)" "$gateway_url" >"$scratch/report"
    record '{ receipt_node: .[0], receipt_gateway: .[1], receipt_ratio: (.[1] / .[0]) }'
    stop_chain
}

# Loads a development chain at its nodes' ports, and leaves it running.
load_nodes() { # ARGUMENT...
    start_subject development 4
    run_load 2 --rate 10
    record '{ block_cpu: (node_cpu * .finalised / .blocks / 1000), idle_ms: .final_ms.p50 }'
    run_load 1 --find-max --rate 1000 "$@"
    record '{
        limit: .report.signature_limit.transactions_per_s, highest: .rate, of_limit: .of_signature_limit,
        unfinished: ([.steps[].unfinished] | add), cpu: (.report | node_cpu * checks_per_us),
        memory: ([.report | nodes[].rss_mb_max] | max)
    }'
}

compare_nodes() {
    load_nodes
    stop_chain
}

# As `compare_nodes`, and the loads that are relative to its highest rate.
compare_overload() {
    local plot=() highest half
    [[ $side != current || $round != 1 ]] || plot=(--plot "${FIGURES_PLOT:-$repository/docs/highest-rate.svg}")
    load_nodes --overload "${plot[@]}"
    record '{ kept: .kept_under_overload, overload_memory: .steps[-1].node_rss_mb_max }'
    highest=$(jq .rate "$scratch/report")
    half=$(jq '.rate / 2 | round' "$scratch/report")
    run_load 1 --rate "$half"
    record '{ half_ms: .final_ms.p50 }'
    run_load 1 --find-max --rate "$half" --workload erc20 --holders 100000
    record "{ tokens: (.rate / $highest) }"
    stop_chain
}

# Prints the seconds that node 1 has spent so far on building blocks, on the roots among that, and on committing. A release
# without previews has no metric of its roots.
chain_seconds() {
    curl --noproxy '*' -sSf -m 5 "http://127.0.0.1:$((node_ports + 4))/metrics" | awk '{ value[$1] = $2 } END {
        printf "[%f, %f, %f]", value["axolotl_chain_job_seconds_sum{job=\"build\"}"], value["axolotl_chain_roots_seconds_sum"],
            value["axolotl_chain_job_seconds_sum{job=\"commit\"}"] }'
}

# Wall time of a single validator's jobs. A leader builds a block, then the others execute it, then all commit it: so the
# serial time counts building twice. With previews, all compute the roots at the same time.
compare_state() {
    local filled=$work/filled before random_load
    scratch=$(mktemp -d)
    trap clean_filled EXIT
    # With the pause of a template, blocks are large enough that their fixed cost hardly counts.
    [[ -d $filled ]] || "$program" bench fill --blocks 1 --accounts "$large_state_accounts" --min-block-interval 250ms \
        --keys "$filled" >/dev/null
    cp -a "$filled" "$scratch/node1"
    sync
    serves_after 1 1 DATA_DIR="$scratch/node1"
    random_load=(--rpc "$(rpc_of 1)" --workload transfer-random --holders "$large_state_accounts" --senders 200 --batch 20)
    # Warms the caches.
    run_load 2 "${random_load[@]}" --rate 2000
    before=$(chain_seconds)
    run_load 2 "${random_load[@]}" --rate 1000
    # Each sender was funded by a transfer.
    record "(1e6 / (.finalised + .senders)) as \$us |
        [[$before, $(chain_seconds)] | transpose[] | (.[1] - .[0]) * \$us] as [\$build, \$roots, \$commit] | {
            state_build: \$build, state_commit: \$commit, state_serial: (2 * \$build + \$commit),
            state_previewed: (2 * \$build - \$roots + \$commit), state_memory: $(most_memory "${pids[1]}")
        }"
    clean_filled
}

# Prints the medians of the samples as a table, and marks those of this program that are beyond their bounds.
print_medians() {
    jq -rs --slurpfile figures "$repository/scripts/lib/figures.json" '
        def shown: if . == null then "-" elif . >= 100 then round elif . >= 5 then . * 10 | round / 10 else . * 100 | round / 100 end;
        def median: if . == [] then null else .[(length - 1) / 2 | floor] end;
        def cell: "\(median | shown) (\(first | shown) to \(last | shown))";
        def of($key; $side): [.[] | select(.key == $key and .side == $side).value] | sort;
        any(.side == "baseline") as $compares |
        if $compares then "| Figure: median (range) | Baseline | Current | Ratio |\n|---|---|---|---|"
        else "| Figure | Median (range) |\n|---|---|" end,
        ($figures[0][] as $figure | of($figure.key; "baseline") as $baseline | of($figure.key; "current") | select(. != []) |
            median as $median | ($baseline | median) as $before |
            "| \($figure.name) | " +
            if $compares then "\($baseline | cell) | \(cell) | \(if $before > 0 then ($median // 0) / $before else null end | shown) |"
            else "\(cell) |" end +
            if $median < ($figure.least // $median) or $median > ($figure.most // $median) then " REGRESSION" else "" end)
        ' "$work/samples"
}

# Fails when a median is beyond its bound in figures.json, which lies just beyond that of the slowest machine in docs/benchmarks.md.
# Times and sizes have none: they belong to the machine.
compare() (
    need_jq
    local rows row round side table duration=${FIGURES_DURATION:-3}
    read -ra rows <<<"${FIGURES_ROWS:-template goodput receipt gateway nodes state}"
    for row in "${rows[@]}"; do
        declare -F "compare_$row" >/dev/null ||
            die "FIGURES_ROWS: $row is unknown; expected template, goodput, receipt, gateway, nodes, state or overload"
    done
    [[ -z ${FIGURES_BASELINE:-} || -x $FIGURES_BASELINE ]] || die "FIGURES_BASELINE=$FIGURES_BASELINE: expected a program" \
        "Build one from a release: git worktree add ../baseline c010081, then cargo build --release there."
    need_program
    bin=$(binaries)
    [[ " ${rows[*]} " != *" receipt "* ]] || prepare_receipt
    local -A programs=([baseline]=${FIGURES_BASELINE:-} [current]=$program)
    work=$(mktemp -d)
    trap 'rm -rf -- "$work"' EXIT
    for ((round = 1; round <= ${FIGURES_ROUNDS:-3}; round++)); do
        for row in "${rows[@]}"; do
            for side in ${FIGURES_BASELINE:+baseline} current; do
                warn "# $SECONDS s: round $round, $row, $side"
                (subject=${programs[$side]} "compare_$row")
            done
        done
    done
    table=$(print_medians)
    printf '\n%s\n' "$table"
    [[ $table != *REGRESSION* ]] || die "a figure is beyond its bound in scripts/lib/figures.json"
)

speed() {
    FIGURES_ROWS=overload FIGURES_ROUNDS=${FIGURES_ROUNDS:-5} FIGURES_DURATION=${FIGURES_DURATION:-5} compare
}
