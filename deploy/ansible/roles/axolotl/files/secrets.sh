#!/bin/sh
# Creates those of a site's secrets that are missing.
set -eu
umask 077
install -d -g axolotl -m 750 /etc/axolotl/site
cd /etc/axolotl/site
for name in admin_token read_token node_token rpc_token backup.pass; do
    [ -s $name ] || openssl rand -hex 32 >$name
done
[ -s site-ca.pem ] || openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 10950 \
    -subj "/CN=Axolotl site" -addext keyUsage=critical,keyCertSign -keyout site-ca.key -out site-ca.pem
