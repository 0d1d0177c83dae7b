#!/usr/bin/env bash
# Runs the seeded searches with seeds that no tier has tried.
set -euo pipefail
# shellcheck source=scripts/lib/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/common.sh"
# shellcheck source=scripts/lib/tests.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/tests.sh"

usage() {
    cat <<'TEXT'
Usage: ./scripts/search.sh [--rounds N] [FILTER]

Runs the simulator, the searches of restores and retention, and the seeded tests on real processes, all with fresh
seeds. Goes on after a failure, and ends with the commands that replay each one. Needs root and micromamba.

  --rounds N  seeds of each test on real processes (default: 30)
  FILTER      only the tests whose name contains it

Environment:
  AXOLOTL_SEED       the first seed of every search (default: a random one)
  AXOLOTL_SIM_SEEDS  seeds of each of the simulator's scenarios (default: 1000)
  AXOLOTL_CASES      seeds of each search of restores and retention (default: 100000)
TEXT
}

rounds=30
filter=()
while (($#)); do
    case $1 in
    -h | --help)
        usage
        exit 0
        ;;
    --rounds)
        [[ ${2:-} =~ ^[0-9]{1,6}$ ]] || die "--rounds: expected a number"
        rounds=$((10#$2))
        shift
        ;;
    -*)
        warn "unknown argument: $1"
        usage >&2
        exit 2
        ;;
    *) filter=("$1") ;;
    esac
    shift
done

first_seed=${AXOLOTL_SEED:-$(random_seed)}
[[ $first_seed =~ ^[1-9][0-9]{0,17}$ ]] || die "AXOLOTL_SEED=$first_seed: expected a positive number of at most 18 digits"
export AXOLOTL_SIM_SEEDS=${AXOLOTL_SIM_SEEDS:-1000}
export AXOLOTL_CASES=${AXOLOTL_CASES:-100000}
# The long forms of soak.sh would take hours for each seed.
export AXOLOTL_SOAK=0
replays=()

# Runs the tests of a filter set with one seed, and notes how to replay those that fail.
search() { # SEED ROUNDS FILTERSET
    local failed
    AXOLOTL_SEED=$1 AXOLOTL_SIM_FIRST_SEED=$1 run_tests soak --no-tests=pass --filterset "$3" "${filter[@]}" && return

    failed=$(awk '/^ +(FAIL|TIMEOUT|SIG[A-Z]+) \[/ { print $NF }' "$TMPDIR/tests.log" | sort -u)
    [[ -n $failed ]] || die "the tests did not run"
    for test in $failed; do
        replays+=("AXOLOTL_SEED=$1 AXOLOTL_SIM_SEEDS=$AXOLOTL_SIM_SEEDS AXOLOTL_CASES=$AXOLOTL_CASES ./scripts/search.sh --rounds $2 $test")
    done
}

cd "$repository"
((EUID == 0)) || die "the searches on real processes need root, for network namespaces and mounts"
need_cargo
need_build_tools
own_temporary_directory
PATH=$(nextest_environment)/bin:$PATH
need_etcd
build_tests

step "simulator, restores and retention: from seed $first_seed"
search "$first_seed" 0 'binary(simulation) | (package(axolotl-archive) & test(simulation::)) | test(/planning::tests::search::/)'

for ((seed = first_seed; seed < first_seed + rounds; seed++)); do
    step "real processes: seed $seed"
    search "$seed" 1 'test(/(lifetime|restoring::commands)::first_seed|random_fault_sequences/)'
done

((${#replays[@]} == 0)) || die "${#replays[@]} searches failed. These commands replay them:" "${replays[@]}"
done_all
