# What clients notice of upgrades, and of observers that come and go. To be sourced by figures.sh.
# shellcheck shell=bash disable=SC2154

# Events of the registry up to now, one JSON document a line.
registry_events() {
    # The stream has no end.
    curl --noproxy '*' -sN --max-time 2 "$registry_url/events" | sed -n 's/^data: *//p' || true
}

# A value of the registry's status.
shown() { registry_get /status | jq -r "$1"; }

# Builds the sources of a commit beside those of this one, after a change to them.
build_release() {
    local name=$1 commit=$2 sources=$releases/sources
    shift 2
    rm -rf -- "$sources"
    mkdir -p "$sources" "$releases/$name"
    git -C "$repository" archive "$commit" | tar -x -C "$sources"
    (cd "$sources" && "$@" && cargo build --release --locked --bin axolotl --target-dir "$releases/target")
    cp "$releases/target"/*/release/axolotl "$releases/$name"
}

# Lets a release speak a newer version of the protocol, too.
raise_protocol() {
    local file=common/src/versions.rs
    sed -i -E 's/^(const PROTOCOL: \(u32, u32\) = \([0-9]+, )[0-9]+/\199/' "$file"
    grep -q '^const PROTOCOL.*, 99);$' "$file"
}

# The longest time from the restart of a node until it had voted for a while, in the last upgrade.
longest_turn() {
    registry_events | jq -rs '
        def seconds: (.time[:19] + "Z" | fromdate) + (.time[19:] | rtrimstr("Z") | "0" + . | tonumber);
        .[(map(.code == "upgrade_started") | rindex(true)):] |
        [.[] | select(.code == "upgrade_restarts" or .code == "node_upgraded") | seconds] |
        [range(0; length; 2) as $n | .[$n + 1] - .[$n]] | max * 10 | round / 10'
}

releases() {
    need_jq
    local releases=$CARGO_TARGET_DIR/releases current previous=${FIGURES_PREVIOUS:-} next=${FIGURES_NEXT:-}
    local name release load height phase rows=() failed=
    current=$(binaries)/axolotl
    if [[ -z $previous || -z $next ]]; then
        need_cargo
        build_release previous HEAD^ true
        build_release next HEAD raise_protocol
        previous=$releases/previous/axolotl next=$releases/next/axolotl
    fi
    AXOLOTL_BIN=$(dirname "$previous") start_chain
    for name in 'this commit' 'newer protocol'; do
        release=$current
        [[ $name == 'this commit' ]] || release=$next
        printf '\n$ %s\n' "axolotl registry upgrade start $release # at ${FIGURES_RATE:-500} transfers a second"
        height=$(shown .height)
        "$current" bench --registry "$registry_url" --rpc "http://127.0.0.1:${GATEWAY_PORT:-8545}" --rate "${FIGURES_RATE:-500}" \
            --duration "${FIGURES_DURATION:-60}s" --json >"$scratch/report" &
        load=$!
        # The bench signs everything first; until then a block comes every 5 s.
        while (($(shown .height) < height + 20)); do sleep 0.2; done
        "$current" registry upgrade start "$release" --port "$registry_port" --data-dir "$AXOLOTL_HOME/registry"
        while phase=$(shown .upgrade.phase) && [[ $phase == upgrading ]]; do sleep 0.5; done
        wait "$load" || failed=1
        [[ $phase == completed ]] || failed=1
        rows+=("$(jq -r --arg name "$name" --arg phase "$phase" --arg turn "$(longest_turn)" '
            def ms: if . == null then "-" else "\(. * 10 | round / 10) ms" end;
            "| \($name) | \($phase) | \($turn) s | \(.accepted - .finalised) | \(.final_ms.p50 | ms) | \(.final_ms.p99 | ms) |"
            ' "$scratch/report")")
    done
    stop_chain
    printf '\n%s\n%s\n' '| Upgrade to | ends as | longest turn of a node | transfers lost | final, p50 | p99 |' '|---|---|---|---|---|---|'
    printf '%s\n' "${rows[@]}"
    [[ -z $failed ]] || die "an upgrade did not end well, or not everything was final"
}

# How often the registry has changed the number of observers.
times_scaled() { registry_events | jq -s 'map(select(.code == "observers_scaled")) | length'; }

# Reads through the gateway for some time; prints a row.
read_at() {
    local rate=$1 seconds=$2
    printf '\n$ %s\n' "axolotl bench --rate $rate --reads 0.99 --poll-interval 1s" >&2
    "$bin/axolotl" bench --registry "$registry_url" --rpc "http://127.0.0.1:${GATEWAY_PORT:-8545}" --rate "$rate" --reads 0.99 --poll-interval 1s \
        --duration "${seconds}s" --json >"$scratch/report" || warn "$rate a second: something was not final"
    jq -r --arg rate "$rate" --arg observers "$(shown .observers.healthy)" '
        def ms: if . == null then "-" else "\(. * 10 | round / 10) ms" end;
        [.reads.latency_ms[]] as $methods |
        "| \($rate) | \($observers) | \([$methods[].p50] | max | ms) | \([$methods[].p99] | max | ms) |"' "$scratch/report"
}

reads() (
    need_jq
    local rate round since before rows=() seconds=${FIGURES_DURATION:-30}
    # Only containers can be given a part of a core. The limit holds for those that the registry makes: the observers.
    # Names of their own keep a user's chain out of reach of the wipe at the end.
    # shellcheck disable=SC2034 # read by start_chain and stop_chain
    mode=--docker
    export AXOLOTL_PREFIX=figures- DOCKER_NETWORK=axolotl_figures COMPOSE_PROJECT_NAME=axolotl-figures
    ADDRESS_INDEX=true NODE_CPUS=0.15 MAX_OBSERVERS=4 OBSERVER_TARGET_RPS=50 OBSERVER_COOL_DOWN=${seconds}s start_chain
    for rate in 25 100 200 400; do rows+=("$(read_at "$rate" "$seconds")"); done
    since=$SECONDS
    while (($(shown .observers.healthy) > 0)); do sleep 1; done
    say "the last observer is gone $((SECONDS - since)) s after the last read"
    # Two observers bear 100 reads a second, and a third one is added from 110 on.
    rows+=("$(read_at 100 "$seconds")")
    before=$(times_scaled)
    for ((round = 0; round < 10; round++)); do
        for rate in 105 115; do rows+=("$(read_at "$rate" "$seconds")"); done
    done
    say "around the threshold their number changed $(($(times_scaled) - before)) times"
    stop_chain
    printf '\n%s\n%s\n' '| Reads per second | observers | p50 | p99 |' '|---|---|---|---|'
    printf '%s\n' "${rows[@]}"
)
