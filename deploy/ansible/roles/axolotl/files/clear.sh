#!/bin/sh
# Usage: clear.sh stop|supersede|retire|registry
# Stops and disables a machine's services. "supersede" also moves their data aside, and "retire" then deletes the site's secrets.
# "registry" supersedes only etcd and the registry, and leaves the nodes and the gateway running.
set -eu
umask 077
if [ "$1" = registry ]; then
    units='axolotl-[er]*' directories='chain etcd'
else
    units='axolotl-*' directories='node-* chain etcd gateway rotating'
fi
for link in /etc/systemd/system/multi-user.target.wants/$units; do
    [ ! -L "$link" ] || systemctl --quiet disable "${link##*/}"
done
systemctl stop "$units.service"
[ "$1" != stop ] || exit 0

cd /var/lib/axolotl
aside=superseded/$(date --utc +%Y%m%dT%H%M%SZ)
for data in $directories; do
    [ -e "$data" ] || continue
    mkdir -p "$aside"
    mv "$data" "$aside"
done
rm -f /etc/axolotl/maintenance /etc/axolotl/site/site.json
[ "$1" = registry ] || rm -f /etc/axolotl/applied /etc/axolotl/node-*
if [ "$1" = retire ]; then
    rm -rf restored superseded/*/chain superseded/*/etcd
    cd /etc/axolotl
    rm -rf axolotl.toml machine.* files gateway node registry etcd site
fi
sync
