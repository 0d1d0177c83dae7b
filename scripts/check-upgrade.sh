#!/usr/bin/env bash
# Upgrades a loaded chain from one program to another, and rolls it back. The steps are in lib/upgrade.
set -euo pipefail
# shellcheck source=scripts/lib/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/common.sh"
# shellcheck source=scripts/lib/namespaces.sh
. "$repository/scripts/lib/namespaces.sh"

usage() {
    cat <<'TEXT'
Usage: ./scripts/check-upgrade.sh [--rate N] [--unraised] [--real tokens|public] OLD [NEW]

Upgrades a loaded chain from OLD to NEW, and rolls it back. Each is a program, or a commit that
build-release.sh builds. OLD must be release 0.7 or later, and NEW 0.8 or later. NEW defaults to
this checkout's program.

The chain has four validators, a registry with an archive, two gateways and a follower. Both ways,
the order is: the nodes one at a time, the registry with its archiver, each gateway, the follower.

It exits with 1, and prints the cause and the end of each log, unless:
  - No call fails, and none is retried. A gateway or follower gets no calls from just before it is
    stopped until its /readyz passes; meanwhile the other gateway takes all transfers.
  - After each step, `status --check --strict` passes, no node was replaced unasked, and both
    gateways and the follower return every acknowledged receipt unchanged.
  - Each program continues the archive with packs and base snapshots, and expires the other's bases.
  - Both programs verify the archive as each has left it. OLD restores the one that NEW has left,
    and both restore the last one, with every receipt.
  - OLD verifies, restores and continues an archive that a single `backup` of NEW has started.
  - With `--real public` from 0.7, NEW's `upgrade` first refuses a small chain whose gateway is
    open, and upgrades it with WITHOUT=tokens.

It takes about four minutes, in namespaces and a temporary directory that end with it.

  --rate N    transfers a second, 1 to 100 (default: 5); gateways and follower get as many reads
  --unraised  use a chain that never raised oldest-release (default: a new chain of OLD)
  --real HOW  use a real chain, which has `tokens` or is declared `public`. Its clients call as from
              another machine, the running release's command line moves the nodes, and a validator
              is replaced before the registry follows (default: a development chain)

Environment:
  AXOLOTL_BIN  directory with the default NEW, built elsewhere (default: build it here)
  TMPDIR       where the chain is stored

  ./scripts/check-upgrade.sh 59c7b039
TEXT
}

refuse() { # REASON
    warn "error: $1; see --help"
    exit 2
}

# Prints the path of a program, given that or its commit.
program_of() { # PROGRAM_OR_COMMIT
    if [[ -f $1 && -x $1 ]]; then
        realpath -- "$1"
    elif git -C "$repository" rev-parse --quiet --verify "$1^{commit}" >/dev/null 2>&1; then
        "$repository/scripts/build-release.sh" "$1"
    else
        refuse "$1 is neither a program nor a commit of this repository"
    fi
}

rate=5
chain=new
access=development
releases=()
while (($#)); do
    case $1 in
    -h | --help)
        usage
        exit 0
        ;;
    --rate)
        rate=${2:-}
        [[ $rate =~ ^([1-9][0-9]?|100)$ ]] || refuse "--rate $rate: expected 1 to 100"
        shift
        ;;
    --unraised) chain=unraised ;;
    --real)
        access=${2:-}
        [[ $access == tokens || $access == public ]] || refuse "--real $access: expected tokens or public"
        shift
        ;;
    -*) refuse "unknown argument: $1" ;;
    *) releases+=("$1") ;;
    esac
    shift
done
((${#releases[@]} == 1 || ${#releases[@]} == 2)) || refuse "expected OLD, and optionally NEW"

need_namespace_tools
need_namespaces

old=$(program_of "${releases[0]}")
if ((${#releases[@]} == 2)); then
    new=$(program_of "${releases[1]}")
else
    need_program
    new=$program
fi

run_in_namespaces env "PYTHONPATH=$repository/scripts/lib" python3 -B -m upgrade "$old" "$new" "$rate" "$chain" "$access"
