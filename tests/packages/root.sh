#!/usr/bin/env bash
# Makes the root of a machine that has Debian and nothing else, on which the package is tried.
set -euo pipefail
# shellcheck source=scripts/lib/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib/common.sh"

usage() {
    cat <<'TEXT'
Usage: ./tests/packages/root.sh [DIRECTORY]

Unpacks Debian bookworm with systemd into DIRECTORY. The first call fetches its packages (60 MB, about a minute) and
keeps the result; a second call waits for the first. Without DIRECTORY it only fetches. Only root may do that.

Environment:
  AXOLOTL_DEBIAN  where the result is kept (default: ~/.cache/axolotl/debian)
TEXT
}

case ${1:-} in
-h | --help)
    usage
    exit 0
    ;;
-*)
    usage >&2
    exit 2
    ;;
esac
((EUID == 0)) || die "the files of a machine belong to root: run this as root"

kept=${AXOLOTL_DEBIAN:-$HOME/.cache/axolotl/debian}
archive=$kept/bookworm.tar.gz

fetch() {
    have debootstrap || die "debootstrap is missing; on Debian or Ubuntu: apt-get install debootstrap"
    local work=$kept/work
    # Of a call that was killed.
    rm -rf -- "${work:?}"
    mkdir "$work"
    if ! debootstrap --variant=minbase --include=systemd-sysv bookworm "$work/debian" >"$work/log" 2>&1; then
        tail -n 15 "$work/log" "$work/debian/debootstrap/debootstrap.log" >&2 || true
        die "debootstrap failed"
    fi
    # Lists of packages and texts for people: half of the size.
    tar --create --gzip --file "$work/archive" -C "$work/debian" --exclude='./var/cache/apt/*' \
        --exclude='./var/lib/apt/lists/*' --exclude='./usr/share/locale/*' --exclude='./usr/share/doc/*' \
        --exclude='./usr/share/man/*' .
    mv "$work/archive" "$archive"
    rm -rf -- "${work:?}"
}

mkdir -p "$kept"
(
    flock 9
    [[ -s $archive ]] || fetch
) 9>"$kept/lock"
(($#)) || exit 0
mkdir -p "$1"
tar --extract --gzip --file "$archive" -C "$1"
