#!/usr/bin/env bash
# Installs what the tests need, builds once, and runs everything.
set -euo pipefail
# shellcheck source=scripts/lib/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/common.sh"
# shellcheck source=scripts/lib/tests.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/tests.sh"

case ${1:-} in
'') ;;
-h | --help)
    cat <<'TEXT'
Usage: ./scripts/test.sh

Formatting, lints, a build, and every test: of single packages, of whole clusters of processes and of
containers, and of Python clients. Needs a Docker engine: starts one when it is root and none answers. Some tests make
network namespaces or read all traffic, which only root may. About an hour after the build. Longer runs: ./scripts/soak.sh

Environment:
  CARGO_TARGET_DIR  where things are built (default: ~/.cache/axolotl/target)
TEXT
    exit 0
    ;;
*) die "unknown argument: $1" ;;
esac

cd "$repository"
need_cargo
install_tools
need_engine
own_temporary_directory
# Takes what the build below leaves over. The test that needs it waits for it, and says what went wrong.
"$repository/tests/kubernetes/build.sh" >"$TMPDIR/kubernetes.log" 2>&1 &

step "cargo fmt --check"
cargo fmt --all --check
step "cargo clippy"
cargo clippy --release --workspace --all-targets --locked -- -D warnings
if have shellcheck; then
    step "shellcheck"
    shellcheck --external-sources scripts/*.sh scripts/lib/*.sh tests/*/*.sh .ci/run
fi
step "promtool test rules"
promtool test rules docker/monitoring/rules.test.yml
step "cargo build"
cargo build --release --workspace --all-targets --locked
step "images"
AXOLOTL_BIN=$(binaries) "$repository/scripts/build-images.sh" --tag test
step "cargo test"
# Tests with containers, of Docker or systemd, mostly wait: they run beside the others, and their output is shown after
# them. Their programs begin with "d", and no others do. Those that begin with "under" keep both cores busy: they run alone.
tests=(cargo test --release --workspace --locked --no-fail-fast)
"${tests[@]}" --test 'd*' >"$TMPDIR/containers.log" 2>&1 &
containers=$!
code=0
# The mutants are the sources of three packages once more: their unit tests run there.
"${tests[@]}" --lib --bins --exclude 'axolotl-*-mutants' | tee -a "$TMPDIR/tests.log" || code=$?
"${tests[@]}" --test '[!du]*' | tee -a "$TMPDIR/tests.log" || code=$?
wait "$containers" || code=$?
cat "$TMPDIR/containers.log"
step "under attack"
"${tests[@]}" --test 'under*' | tee -a "$TMPDIR/tests.log" || code=$?
if ((code != 0)); then
    step "failures"
    list_failures "$TMPDIR/tests.log" "$TMPDIR/containers.log"
    exit "$code"
fi
done_all
