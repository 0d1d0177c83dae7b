# How fast spares fill the seats of stopped validators. To be sourced by figures.sh.
# shellcheck shell=bash disable=SC2154

# Fills the home with a chain of $1 accounts and as many slots, for `axolotl up` to continue.
fill_home() {
    local authority nodes=$AXOLOTL_HOME/nodes
    authority=$("$bin/axolotl" keys init --json --data-dir "$scratch/authority" | jq -r .public_key)
    # With fewer than 1,000 blocks, a spare would execute them instead of copying the state.
    printf '\n$ %s\n' "axolotl bench fill --blocks 1200 --accounts $1 --slots $1 --authority-key KEY --keys node1 … node4"
    "$bin/axolotl" bench fill --blocks 1200 --accounts "$1" --slots "$1" --authority-key "$authority" \
        --keys "$nodes"/node{1..4}/data >/dev/null
    "$bin/axolotl" registry adopt --genesis "$nodes/node1/data/genesis.json" --authority-key "$scratch/authority/node.key" \
        --data-dir "$AXOLOTL_HOME/registry" >/dev/null
}

# Starts the chain with $2 spares, times the event $1 of spares.py under load, and appends a row with the name $3.
time_event() {
    local gateway=http://127.0.0.1:${GATEWAY_PORT:-8545} printed times
    show "$bin/axolotl" up --detach --silent --spares "$2" --timeout 10m
    keep_sending "$gateway" &
    # shellcheck disable=SC2034 # ended by stop_chain
    sampler=$!
    printed=$(python3 "$repository/scripts/lib/spares.py" "$1" "${FIGURES_ROUNDS:-3}" "$registry_url" "$gateway" \
        "$AXOLOTL_HOME/registry/admin_token")
    mapfile -t times <<<"$printed"
    rows+=("| $3 | ${times[*]} | $(median "${times[@]}") s |")
    stop_chain
}

spares() {
    need_jq
    have python3 || die "python3 is missing; on Debian or Ubuntu: apt-get install python3"
    need_program
    bin=$(binaries)
    local accounts rows=()
    for accounts in ${FIGURES_SIZES:-10000 1000000}; do
        new_home
        fill_home "$accounts"
        time_event replacement 1 "leader stopped, until the spare votes; $accounts accounts and slots"
    done
    new_home
    time_event recovery 2 "two of four stopped, until the next receipt; two spares"
    printf '\n%s\n%s\n' '| At 100 transfers per second | runs, s | median |' '|---|---|---|'
    printf '%s\n' "${rows[@]}"
}
