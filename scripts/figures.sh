#!/usr/bin/env bash
# Measures the figures of docs/benchmarks.md. The parts are in lib/figures/parts.py.
set -euo pipefail
# shellcheck source=scripts/lib/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/common.sh"

for tool in python3 ip unshare; do
    have "$tool" || die "$tool is missing; on Debian or Ubuntu: apt-get install python3 iproute2 util-linux"
done
figures=(env "PYTHONPATH=$repository/scripts/lib" python3 -B -m figures)
# Without a program, it only checks the arguments: a mistake should not wait for a build.
help=$("${figures[@]}" "$@")
if [[ -n $help ]]; then
    say "$help"
    exit 0
fi

# In namespaces the default ports are free, all traffic is the chain's, and no process outlives the script.
isolated=(unshare --net --pid --kill-child --mount-proc)
((EUID == 0)) || isolated+=(--map-root-user)
"${isolated[@]}" true || die "cannot create namespaces; run as root, or allow unprivileged user namespaces"

export AXOLOTL_PROFILE=${AXOLOTL_PROFILE:-dist}
need_program
commit=$(git -C "$repository" describe --always --dirty --exclude '*' 2>/dev/null || echo unknown)
scratch=$(mktemp -d)
trap 'rm -rf -- "$scratch"' EXIT
# The shell stays as process 1, and reaps orphans.
TMPDIR=$scratch "${isolated[@]}" bash -c 'ip link set lo up && "$@"; exit' init \
    "${figures[@]}" --program "$program" --commit "$commit" "$@"
