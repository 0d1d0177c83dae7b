#!/bin/sh
# Usage: clear.sh stop|supersede|retire
# Stops and disables a machine's services. "supersede" also moves their data aside, and "retire" then deletes the site's secrets.
set -eu
umask 077
for link in /etc/systemd/system/multi-user.target.wants/axolotl-*; do
    [ ! -L "$link" ] || systemctl --quiet disable "${link##*/}"
done
systemctl stop 'axolotl-*.service'
[ "$1" != stop ] || exit 0

cd /var/lib/axolotl
aside=superseded/$(date --utc +%Y%m%dT%H%M%SZ)
for data in node-* chain etcd gateway rotating; do
    [ -e "$data" ] || continue
    mkdir -p "$aside"
    mv "$data" "$aside"
done
rm -f /etc/axolotl/applied /etc/axolotl/maintenance /etc/axolotl/node-* /etc/axolotl/site/site.json
if [ "$1" = retire ]; then
    rm -rf restored superseded/*/chain superseded/*/etcd
    cd /etc/axolotl
    rm -rf axolotl.toml machine.* files gateway node registry etcd site
fi
sync
