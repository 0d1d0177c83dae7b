#!/usr/bin/env bash
# Builds the program of an earlier release once, for comparisons and upgrade tests.
set -euo pipefail
# shellcheck source=scripts/lib/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/common.sh"

usage() {
    cat <<'TEXT'
Usage: ./scripts/build-release.sh COMMIT

Prints the path of that commit's program. Builds it first, with the commit's own lock file, unless
~/.cache/axolotl/releases has it. docs/upgrades.md lists the commits of the releases.

  TESTED_PROGRAM=$(./scripts/build-release.sh 59c7b039) ./scripts/test.sh --system lifetime::
TEXT
}

case ${1:--} in
-h | --help)
    usage
    exit 0
    ;;
-*)
    usage >&2
    exit 2
    ;;
esac

commit=$(git -C "$repository" rev-parse --quiet --verify --short=8 "$1^{commit}") ||
    die "$1 is no commit of this repository; a shallow clone needs \`git fetch --unshallow\`"
kept=${XDG_CACHE_HOME:-$HOME/.cache}/axolotl/releases/$commit
if [[ ! -x $kept/axolotl ]]; then
    need_cargo
    need_build_tools
    # A build directory of its own: Cargo would take the old sources for unchanged ones of this checkout.
    mkdir -p "$kept/source"
    git -C "$repository" archive "$commit" | tar -x -C "$kept/source"
    (cd "$kept/source" && CARGO_TARGET_DIR=target cargo build --release --locked --bin axolotl) >&2
    mv "$kept"/source/target/*/release/axolotl "$kept/axolotl"
    rm -rf "$kept/source"
fi
say "$kept/axolotl"
