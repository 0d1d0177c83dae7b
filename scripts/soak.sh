#!/usr/bin/env bash
# The long runs: full counts of every scenario. Takes hours; results belong into docs/reliability.md.
set -euo pipefail
# shellcheck source=scripts/lib/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/common.sh"
# shellcheck source=scripts/lib/tests.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/tests.sh"

usage() {
    cat <<'TEXT'
Usage: ./scripts/soak.sh [--fuzz] [FILTER]

Runs the simulator over many seeds and every cluster scenario with its full counts, with output, and compares
ratios of speed with their bounds. Then feeds every decoder of bytes from outside and from disk with libFuzzer's inputs.
With FILTER only tests and decoders whose name contains it; with --fuzz only decoders.

Environment:
  AXOLOTL_SIM_SEEDS seeds of each of the simulator's 20 scenarios (default: 10000, which makes 200,000)
  AXOLOTL_CASES     random histories whose state roots, proofs and older states are compared (default: 10000)
  FUZZ_SECONDS      time for each decoder (default: 600)
  CARGO_TARGET_DIR  where things are built (default: ~/.cache/axolotl/target)
TEXT
}

only_fuzz=no
case ${1:-} in
-h | --help)
    usage
    exit 0
    ;;
--fuzz)
    only_fuzz=yes
    shift
    ;;
-*)
    warn "unknown argument: $1"
    usage >&2
    exit 2
    ;;
esac

# Without a sanitizer no nightly compiler is needed; decoders have no unsafe code that one would watch.
fuzz_options=(--fuzz-dir fuzz --target-dir "$CARGO_TARGET_DIR/fuzz" --sanitizer none --no-cfg-fuzzing)

# Sums up a log of libFuzzer. An input that reaches new code late in the run shows that a longer run would find more.
fuzz_summary() {
    awk '/^#[0-9]+.* cov: / && $4 > edges { edges = $4; last = substr($1, 2) }
        /^Done / { inputs = $2; seconds = $5 }
        /^cpu / { cpu = $2 + $3 }
        END { printf "%.0f inputs in %d s (%d s of CPU); %d edges, the last new one at input %.0f",
            inputs, seconds, cpu, edges, last }' "$1"
}

# Feeds one decoder, and prints how many inputs it read, or how it failed. The input then lies in fuzz/artifacts.
fuzz_decoder() {
    local log=$TMPDIR/fuzz-$1.log TIMEFORMAT='cpu %U %S'
    if { time AXOLOTL_DECODER=$1 cargo fuzz run "${fuzz_options[@]}" decoder "fuzz/corpus/$1" -- \
        -max_total_time="${FUZZ_SECONDS:-600}" -max_len=65536; } >"$log" 2>&1; then
        say "MEASURED decoder $1: $(fuzz_summary "$log")"
    else
        say "FAILED decoder $1:"
        tail -n 60 "$log"
        touch "$TMPDIR/fuzz-failed"
    fi
}

# Lets libFuzzer look for inputs that end a decoder.
fuzz_decoders() {
    local decoders name
    mapfile -t decoders < <("$(binaries)/examples/corpus" fuzz/corpus | grep -F -- "${1:-}")
    ((${#decoders[@]})) || return 0
    step "${#decoders[@]} decoders"
    have cargo-fuzz || cargo install --locked cargo-fuzz
    # The versions that the product is built with.
    cp Cargo.lock fuzz/Cargo.lock
    cargo fuzz build "${fuzz_options[@]}" decoder
    for name in "${decoders[@]}"; do
        while (($(jobs -pr | wc -l) >= $(nproc))); do wait -n || true; done
        fuzz_decoder "$name" &
    done
    wait
    [[ ! -e $TMPDIR/fuzz-failed ]] || die "decoders failed, see above"
}

run_tests() {
    step "images"
    AXOLOTL_BIN=$(binaries) "$repository/scripts/build-images.sh" --tag test
    step "cargo test"
    cargo test --release --workspace --locked --no-fail-fast --tests -- --nocapture ${1:+"$1"}
    step "lost quorums of processes, four times more"
    for _ in 2 3 4 5; do
        env -u AXOLOTL_SOAK cargo test --release --workspace --locked --no-fail-fast --test quorum_loss \
            --test lost_volumes --test partitions --test recovery_operator -- --nocapture \
            --skip a_far_validator ${1:+"$1"}
    done
    [[ -z ${1:-} ]] || return 0
    step "ratios of speed, beside their bounds"
    FIGURES_PLOT=$CARGO_TARGET_DIR/highest-rate.svg "$repository/scripts/figures.sh" speed
    step "upgrades from the commit before, and to a newer protocol"
    "$repository/scripts/figures.sh" releases
}

cd "$repository"
need_cargo
install_tools
need_engine
own_temporary_directory
export AXOLOTL_SOAK=1
export AXOLOTL_SIM_SEEDS=${AXOLOTL_SIM_SEEDS:-10000}
export AXOLOTL_CASES=${AXOLOTL_CASES:-10000}

say "commit $(git rev-parse --short HEAD 2>/dev/null || echo unknown), $(date -u +%Y-%m-%d)," \
    "$(nproc) cores, $(uname -sr)"
step "cargo build"
cargo build --release --workspace --all-targets --locked
if [[ $only_fuzz == no ]]; then run_tests "${1:-}"; fi
fuzz_decoders "${1:-}"
done_all
