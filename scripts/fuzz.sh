#!/usr/bin/env bash
# Fuzzes the decoders of tests/decoders with libFuzzer. Results belong into docs/fuzzing.md.
set -euo pipefail
# shellcheck source=scripts/lib/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/common.sh"

case ${1:-} in
-h | --help)
    cat <<'TEXT'
Usage: ./scripts/fuzz.sh [DECODER...]

Fuzzes the named decoders, or all, and prints a table row for each. Time is CPU time, so other work on the machine
makes a run longer, not weaker. Corpora stay in fuzz/corpus; logs and failing inputs go to fuzz/artifacts.

Environment:
  FUZZ_SECONDS      CPU time for each decoder (default: 600)
  FUZZ_JOBS         decoders at a time (default: one for each core)
  CARGO_TARGET_DIR  where things are built (default: ~/.cache/axolotl/target)
TEXT
    exit 0
    ;;
-*) die "unknown argument: $1" ;;
esac

seconds=${FUZZ_SECONDS:-600}
parallel=${FUZZ_JOBS:-$(nproc)}
[[ "$seconds $parallel" =~ ^[1-9][0-9]*\ [1-9][0-9]*$ ]] || die "FUZZ_SECONDS and FUZZ_JOBS: expected numbers above zero"

build() {
    have cargo-fuzz || cargo install --locked cargo-fuzz
    cp fuzz/manifest.toml fuzz/Cargo.toml
    # The versions that the product is built with.
    cp Cargo.lock fuzz/Cargo.lock
    # No sanitizer: our code has no `unsafe`. The unstable flag compiles only the functions that decoders reach;
    # rust-toolchain.toml pins a compiler that has it.
    RUSTC_BOOTSTRAP=1 RUSTFLAGS='-Zhint-mostly-unused -Cdebuginfo=0' cargo fuzz build --fuzz-dir fuzz \
        --target-dir "$CARGO_TARGET_DIR/fuzz" --sanitizer none --no-cfg-fuzzing decoder
}

# Prints the inputs of a libFuzzer log, the edges that they covered, and how far into the run the last new edge came.
summary() {
    awk '/^#[0-9]+.* cov: / && $4 > edges { edges = $4; last = substr($1, 2) }
        /^stat::number_of_executed_units/ { inputs = $2 }
        END { printf "%.1f | %d | %.0f %%", inputs / 1e6, edges, 100 * last / inputs }' "$1"
}

# Fuzzes one decoder. Runs as a job.
fuzz() {
    local log=fuzz/artifacts/$1.log used=0
    AXOLOTL_DECODER=$1 "$scratch/decoder" "fuzz/corpus/$1" -artifact_prefix="fuzz/artifacts/$1-" \
        -max_len=65536 -timeout=60 -print_final_stats=1 -print_funcs=0 >"$log" 2>&1 &
    local pid=$!
    trap 'kill "$pid"; exit 1' TERM
    # libFuzzer's own limit is wall time. SIGUSR1 stops it with its statistics.
    while used=$(ps -o cputimes= -p "$pid") && ((used < seconds)); do sleep 1; done
    kill -USR1 "$pid" 2>/dev/null || true
    if wait "$pid" && ((used >= seconds)); then
        say "| \`$1\` | $((used)) | $(summary "$log") |"
    else
        warn "$1 FAILED; the end of $log:"
        tail -n 25 "$log" | cut -c -400 >&2
        say "$1" >>"$scratch/failed"
    fi
}

cd "$repository"
need_cargo
build
scratch=$(mktemp -d)
trap 'jobs -pr | xargs -r kill; rm -rf -- "$scratch"' EXIT
# A copy, so that a later build does not change what this run tests.
cp "$(AXOLOTL_BIN='' CARGO_TARGET_DIR=$CARGO_TARGET_DIR/fuzz binaries)/decoder" "$scratch"
mkdir -p fuzz/artifacts
known=$(AXOLOTL_CORPUS=fuzz/corpus "$scratch/decoder")
decoders=("$@")
(($#)) || mapfile -t decoders <<<"$known"
for name in "${decoders[@]}"; do
    grep -qxF -- "$name" <<<"$known" || die_listing "$known" "$name: no such decoder; choose among"
done

rounds=$(((${#decoders[@]} + parallel - 1) / parallel))
say "commit $(git rev-parse --short HEAD 2>/dev/null || echo unknown), $(date -u +%Y-%m-%d):" \
    "${#decoders[@]} decoders, about $(((rounds * seconds + 59) / 60)) min on an idle machine"
say "| Decoder | CPU seconds | Million inputs | Edges | Last new edge at |"
say "|---|---|---|---|---|"
for name in "${decoders[@]}"; do
    while (($(jobs -pr | wc -l) >= parallel)); do wait -n; done
    fuzz "$name" &
done
wait
[[ ! -e $scratch/failed ]] || die_listing "$(<"$scratch/failed")" "these decoders failed:"
