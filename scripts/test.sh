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
       ./scripts/test.sh --core

The quick tier: unit, property and simulator tests, mutants, and clusters of real processes.
It needs neither root nor Docker.

  --system  the system tier instead, which qualifies a release: lints, containers, Kubernetes, network namespaces,
            browser, Python clients, packages, timed tests and all simulator seeds. Needs root and micromamba, and
            installs everything else.
  --core    the system tests that check every change, as .ci/run does
  FILTER    only the tier's tests whose name contains it, or whose package or test binary it names; no lints.
            Builds only those binaries, incrementally.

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
    --system | --core) tier=${argument#--} ;;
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
    local tests=(--skip system:: --skip timed:: "${selected_tests[@]}")
    cargo test "${selection[@]}" --no-fail-fast -- --test-threads=4 "${tests[@]}" |
        awk '{ print; fflush() }
            /^test result:/ { passed += $4; failed += $6 }
            END { printf "%d passed, %d failed\n", passed, failed; exit passed == 0 }'
}

quick_tier() {
    select_tests quick "${filters[@]}"
    need_build_tools
    build_tests
    step "quick tier"
    export AXOLOTL_SIM_MAX_SEEDS=${AXOLOTL_SIM_MAX_SEEDS:-50}
    if cargo nextest --version >/dev/null 2>&1; then
        run_tests "${NEXTEST_PROFILE:-default}" -- "${selected_tests[@]}"
    else
        run_without_nextest
    fi
    done_all
    say "./scripts/test.sh --system adds lints, containers, Kubernetes, network partitions, browser, Python clients and packages."
}

# Searches have no deadlines, so they fill the time in which everything else waits. They get a nextest of their own, because a
# test that must run alone would wait for them.
run_whole_system_tier() {
    local log=$TMPDIR/searches.log scenarios='test(/(system|timed)::/)' background failed=()
    exec_when_idle cargo nextest run "${selection[@]}" --profile system --filterset "not $scenarios" >"$log" 2>&1 &
    background=$!
    step "lints"
    "$repository/scripts/lint.sh"
    check_tiers
    build_test_images
    step "system tier"
    run_nextest system --filterset "$scenarios" || failed+=("$TMPDIR/tests.log")
    step "searches"
    wait "$background" || failed+=("$log")
    cat "$log"
    print_slowest "$log"
    ((${#failed[@]} == 0)) || fail_with "${failed[@]}"
}

system_tier() {
    prepare_system
    select_tests system "${filters[@]}"
    if ((${#filters[@]} == 0)) || [[ ${selected_tests[*]} =~ kubernetes|package_on_debian|ansible ]]; then
        prepare_platforms
    fi
    build_tests
    if ((${#filters[@]})); then
        ! tests_need_program || build_test_images
        step "system tier"
        run_tests system -- "${selected_tests[@]}"
    else
        run_whole_system_tier
    fi
    done_all
    say "./scripts/soak.sh adds the long forms, random simulator seeds and the fuzzers."
}

core_tier() {
    ((${#filters[@]} == 0)) || die "--core takes no filter; use --system ${filters[*]}"
    prepare_system
    build_tests
    check_tiers
    build_test_images
    step "core of the system tier"
    run_tests core
    done_all
    say "docs/testing.md names the system tests of each area; ./scripts/test.sh --system runs them all."
}

# Docker, Kubernetes and etcd collect garbage less often.
export GOGC=${GOGC:-400}
cd "$repository"
need_cargo
own_temporary_directory
"${tier}_tier"
