#!/usr/bin/env bash
# Prints the directory with the root that all machines of machines.sh start from. The first call makes it, which needs
# Debian's mirror.
set -euo pipefail
# shellcheck source=scripts/lib/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib/common.sh"

# What any server has.
installed=(openssh-server python3 dbus sudo iproute2 procps)
# What apt can install without a network: the needs of the playbooks, and a wrong clock for the tests.
available=(etcd-server etcd-client openssl python3-apt adduser xz-utils libfaketime)

# A change of this file makes another image, and leaves alone the one that may be in use.
digest=$(sha256sum <"${BASH_SOURCE[0]}")
kept=${AXOLOTL_DEBIAN:-$HOME/.cache/axolotl/debian}
image=$kept/server-${digest:0:12}
work=$kept/server-work

inside() {
    DEBIAN_FRONTEND=noninteractive LC_ALL=C TMPDIR=/tmp PATH=/usr/sbin:/usr/bin:/sbin:/bin \
        unshare --pid --kill-child --root="$work" "$@"
}

install_packages() {
    cp --dereference --remove-destination /etc/hosts /etc/resolv.conf "$work/etc"
    printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$work/usr/sbin/policy-rc.d"
    mkdir -p "$work"/usr/share/man/man{1..8}
    inside apt-get update -o Acquire::Languages=none --error-on=any
    inside apt-get install --yes --no-install-recommends -o Dpkg::Options::=--force-unsafe-io "${installed[@]}"
    inside apt-get clean
    inside apt-get install --yes --no-install-recommends --download-only "${available[@]}"
    rm "$work/usr/sbin/policy-rc.d"
}

# The packages are stored uncompressed, or each machine would spend seconds in xz.
make_repository() {
    local package
    mkdir "$work/srv/packages"
    for package in "$work"/var/cache/apt/archives/*.deb; do
        dpkg-deb --raw-extract "$package" "$work/tmp/package"
        dpkg-deb -Znone --build "$work/tmp/package" "$work/srv/packages"
        rm -r "$package" "$work/tmp/package"
    done
    (cd "$work/srv/packages" && dpkg-scanpackages . >Packages)
    say 'deb [trusted=yes] file:/srv/packages ./' >"$work/etc/apt/sources.list"
    inside apt-get update
}

make_image() {
    rm -rf -- "${work:?}"
    "$repository/tests/packages/root.sh" "$work"
    install_packages
    make_repository
    inside systemctl mask console-getty.service {apt-daily,apt-daily-upgrade,dpkg-db-backup,e2scrub_all,fstrim}.timer
    rm -f "$work"/etc/ssh/ssh_host_* "$work/var/lib/dbus/machine-id"
    truncate --size=0 "$work"/etc/{hosts,resolv.conf,machine-id}
    mv "$work" "$image"
}

mkdir -p "$kept"
(
    flock 9
    [[ ! -d $image ]] || exit 0
    exec 3>&2 >"$kept/server.log" 2>&1
    trap '[[ -d $image ]] || tail -n 15 "$kept/server.log" >&3' EXIT
    umask 022
    make_image
) 9>"$kept/server.lock"
say "$image"
