# What a page of an address's history costs as that history grows. To be sourced by figures.sh.
# shellcheck shell=bash disable=SC2154

# Each load deploys a token of its own, which all its transactions call. One rate gives all of them blocks of about one size.
address_history() {
    need_jq
    have python3 || die "python3 is missing; on Debian or Ubuntu: apt-get install python3"
    need_program
    bin=$(binaries)
    local size final rate=${FIGURES_RATE:-2000} registry anonymous tokens=()
    new_home
    show "$bin/axolotl" up --detach --silent --nodes 1
    for size in ${FIGURES_SIZES:-10000 100000}; do
        bench_report --rpc "$gateway_url" --workload erc20-hot --senders 100 --batch 20 --rate "$rate" \
            --duration "$((size * 1000 / rate))ms" >"$scratch/report"
        final=$(jq .finalised "$scratch/report")
        ((final * 100 >= size * 99)) || die "history: only ${final:-0} of $size transactions are final; lower FIGURES_RATE"
        tokens+=("$final:$("$bin/axolotl" block --rpc "$gateway_url" --json | jq -er .number)")
    done
    python3 "$repository/scripts/lib/history.py" "$gateway_url" "${tokens[@]}" >"$scratch/pages"
    registry=$(jq -e '.processes[] | select(.name == "registry").pid' "$scratch/report")
    anonymous=$(awk '/^RssAnon/ { printf "%.0f", $2 * 1024 / 1e6 }' "/proc/$registry/status")
    printf '\n%s\n%s\n' '| Page | History | Transactions shown | Median | Per transaction | Over the shortest history |' \
        '|---|---|---|---|---|---|'
    jq -rs 'def shown: . * 100 | round / 100;
        group_by(.page)[] | (.[0] | .ms / .shown) as $first | .[] | (.ms / .shown) as $each |
        "| \(.page) | \(.size) | \(.shown) | \(.ms | shown) ms | \($each * 1000 | round) us | \($each / $first | shown) |"' "$scratch/pages"
    printf '\n%s\n' "Peak resident memory of the registry: $(most_memory "$registry") MB (goal: at most 50); anonymous now: $anonymous MB"
    stop_chain
}
