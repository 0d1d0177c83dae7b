#!/usr/bin/env bash
# Builds and runs one tier of the tests.
set -euo pipefail
# shellcheck source=scripts/lib/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/common.sh"
# shellcheck source=scripts/lib/tests.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/tests.sh"

usage() {
    cat <<'TEXT'
Usage: ./scripts/test.sh [--system] [FILTER...]

The quick tier: unit, property and simulator tests, mutants, and clusters of real processes.
It needs neither root nor Docker.

  --system  the system tier instead: lints, containers, Kubernetes, network namespaces, browser, Python clients,
            packages, and all simulator seeds. Needs root and micromamba, and installs everything else.
  FILTER    only the tier's tests whose name contains it; no lints

./scripts/soak.sh runs the long forms. See docs/testing.md.

Environment:
  CARGO_TARGET_DIR  where things are built (default: ~/.cache/axolotl/target)
  NEXTEST_PROFILE   before-system: the quick tier leaves out the searches (simulator, mutants, model, damaged
                    input), which the system tier repeats
TEXT
}

tier=quick
filters=()
for argument; do
    case $argument in
    --system) tier=system ;;
    -h | --help)
        usage
        exit 0
        ;;
    -*)
        warn "unknown argument: $argument"
        usage >&2
        exit 2
        ;;
    *) filters+=("$argument") ;;
    esac
done

# Runs the quick tier with `cargo test`, and adds up the counts of its binaries.
run_without_nextest() {
    say "cargo-nextest is not installed; using cargo test, which is slower."
    cargo test "${workspace[@]}" --tests --no-fail-fast -- --test-threads=4 --skip system:: "${filters[@]}" |
        awk '{ print; fflush() }
            /^test result:/ { passed += $4; failed += $6 }
            END { printf "%d passed, %d failed\n", passed, failed; exit passed == 0 }'
}

quick_tier() {
    need_build_tools
    build_tests
    step "quick tier"
    export AXOLOTL_SIM_MAX_SEEDS=${AXOLOTL_SIM_MAX_SEEDS:-50}
    if cargo nextest --version >/dev/null 2>&1; then
        run_tests "${NEXTEST_PROFILE:-default}" "${filters[@]}"
    else
        run_without_nextest
    fi
    done_all
    say "./scripts/test.sh --system adds lints, containers, Kubernetes, network partitions, browser, Python clients and packages."
}

# Searches have no deadlines, so they fill the time in which everything else waits. They get a nextest of their own, because a
# test that must run alone would wait for them.
run_whole_system_tier() {
    local log=$TMPDIR/searches.log background failed=()
    exec_when_idle cargo nextest run "${workspace[@]}" --profile system --filterset 'not test(system::)' >"$log" 2>&1 &
    background=$!
    step "lints"
    "$repository/scripts/lint.sh"
    check_tiers
    build_test_images
    step "system tier"
    run_nextest system --filterset 'test(system::)' || failed+=("$TMPDIR/tests.log")
    step "searches"
    wait "$background" || failed+=("$log")
    cat "$log"
    ((${#failed[@]} == 0)) || fail_with "${failed[@]}"
}

system_tier() {
    # Docker, Kubernetes and etcd collect garbage less often.
    export GOGC=${GOGC:-400}
    prepare_system
    build_tests
    if ((${#filters[@]})); then
        build_test_images
        step "system tier"
        run_tests system "${filters[@]}"
    else
        run_whole_system_tier
    fi
    done_all
    say "./scripts/soak.sh adds the long forms, random simulator seeds and the fuzzers."
}

cd "$repository"
need_cargo
own_temporary_directory
"${tier}_tier"
