#!/bin/sh
# Usage: rekey.sh SLOT...
# Gives nodes without a seat new keys, and keeps their blocks. It can be interrupted and repeated.
set -eu
cd /var/lib/axolotl
install -d -o axolotl-node -g axolotl-node -m 700 rotating
for slot; do
    systemctl stop "axolotl-node@$slot"
    if [ ! -d "rotating/done-$slot" ]; then
        # An interrupted attempt may have moved the blocks.
        for moved in "rotating/$slot"/*; do
            [ ! -e "$moved" ] || [ -e "node-$slot/${moved##*/}" ] || mv "$moved" "node-$slot"
        done
        rm -rf "rotating/$slot"
        runuser -u axolotl-node -- axolotl --config /etc/axolotl/node/axolotl.toml keys rotate --data-dir "node-$slot" "rotating/$slot"
        mv "rotating/$slot" "rotating/done-$slot"
        sync rotating
    fi
    rm -rf "node-$slot" "/etc/axolotl/node-$slot.approved"
    mv "rotating/done-$slot" "node-$slot"
done
rm -r rotating
sync --file-system .
