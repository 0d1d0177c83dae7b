# What a backup costs a chain under load, and whether it restores the same state. To be sourced by figures.sh.
# shellcheck shell=bash disable=SC2154

# Saturates the chain through the gateway with transfers to new accounts, and prints the rate.
saturate() {
    bench_report --rpc "$gateway_url" --workload transfer-random --in-flight 1000 --batch 20 \
        --duration "${FIGURES_DURATION:-6}s" | jq '.finalised_per_s | round'
}

block_number() { echo $(($(rpc_call "$gateway_url" eth_blockNumber))); }

has_transactions() { [[ $(rpc_call "$gateway_url" eth_getBlockTransactionCountByNumber '"latest"') != 0x0 ]]; }

# Takes one backup after the other with the default limits, from the first block of the next load until it is ended.
keep_backing_up() {
    local height
    height=$(block_number)
    until (($(block_number) > height)) && has_transactions; do sleep 0.1; done
    exec "$bin/axolotl" backup "$scratch/$1" --password-file "$scratch/password" --every 1s --json \
        >"$scratch/finished" 2>"$scratch/backup.log"
}

state_root_at() { rpc_call "$gateway_url" eth_getBlockByNumber "\"$(printf '%#x' "$1")\",false" | jq -er .stateRoot; }

backup() {
    need_jq
    need_program
    bin=$(binaries)
    local subject=$bin/axolotl round without with read_mb ratios=() rows=() taken height root
    start_subject development 4
    echo 'the password of a benchmark' >"$scratch/password"
    # The first backup needs something to read.
    saturate >/dev/null
    for ((round = 1; round <= ${FIGURES_ROUNDS:-3}; round++)); do
        without=$(saturate)
        keep_backing_up "round$round" &
        sampler=$!
        with=$(saturate)
        # A backup that has not reached the chain yet would cost nothing.
        read_mb=$(find "$scratch/round$round" -name chain.snapshot -printf '%s\n' | awk '{ sum += $1 } END { printf "%.1f", sum / 1e6 }')
        [[ $read_mb != 0.0 ]] || warn "backup: round $round is too short, no node was read under the load"
        kill -TERM "$sampler"
        wait "$sampler" || die "backup: $(cat "$scratch/backup.log")"
        sampler=
        ! grep '^axolotl:' "$scratch/backup.log" || die "backup: one has failed"
        ratios+=("$(ratio "$with" "$without")")
        rows+=("| $round | $without | $with | ${ratios[-1]} | $read_mb MB | $(wc -l <"$scratch/finished") |")
    done

    [[ $(shown .epoch) == 0 ]] || die "backup: a validator was replaced"
    taken=$("$subject" backup "$scratch/last" --password-file "$scratch/password" --cpu-percent 100 --json)
    height=$(jq .height <<<"$taken")
    root=$(state_root_at "$height")
    "$subject" down --wipe >/dev/null
    "$subject" up --detach --silent --nodes 1 --accept-data-loss --password-file "$scratch/password" \
        --from-snapshot "$(jq -r .path <<<"$taken")" >/dev/null
    [[ $(state_root_at "$height") == "$root" ]] || die "backup: the restored chain has another state root at block $height"
    stop_chain

    printf '\n%s\n%s\n' '| Round | transfers per second | while backups run | ratio | read from a node | backups finished |' \
        '|---|---|---|---|---|---|'
    printf '%s\n' "${rows[@]}" "| median | | | $(median "${ratios[@]}") | | |"
    jq -r '"\nWith --cpu-percent 100: \(.height) blocks, \(.accounts) accounts, \(.bytes / 1e6 | round) MB in" +
        " \(.seconds * 10 | round / 10) s. The restored chain has the same state root, \(.state_root)."' <<<"$taken"
}
