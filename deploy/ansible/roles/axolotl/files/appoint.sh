#!/bin/sh
# Changes a replica's authority key in one step, which a lost connection does not interrupt: nothing heals while all replicas are stopped.
#
# Usage: appoint.sh DIRECTORY DELAY COMMAND...
set -eu
handed=$1 delay=$2
shift 2
trap '' HUP PIPE
trap 'systemctl start axolotl-registry; rm -rf "$handed"' EXIT
cd /
systemctl stop axolotl-registry
sleep "$delay"
# An external signer has no key file.
[ ! -e "$handed/authority_key" ] || set -- "$@" --authority-key "$handed/authority_key"
# The first replica may still be changing the store, and the lease of a dead one takes seconds to end.
for _ in 1 2 3 4; do
    if said=$("$@" --appointment "$handed/appointment" 2>&1); then
        exit 0
    fi
    sleep 2
done
echo "$said" >&2
exit 1
