#!/bin/sh
# Usage: certificate.sh DAYS RENEW_DAYS NAMES
# Issues this machine's certificate, and prints "issued", unless it has these names and more than RENEW_DAYS left.
set -eu
umask 077
cd /etc/axolotl
if [ -s machine.key ] && grep -qsxF "$3" machine.names &&
    openssl verify -CAfile site/site-ca.pem -attime $(($(date +%s) + $2 * 86400)) machine.pem >/dev/null 2>&1; then
    exit
fi
# The key stays, so that one rename renews the pair under the running services.
[ -s machine.key ] || openssl genpkey -algorithm ec -pkeyopt ec_paramgen_curve:P-256 -out machine.key
openssl req -x509 -key machine.key -CA site/site-ca.pem -CAkey site/site-ca.key -days "$1" -subj "/CN=Axolotl machine" \
    -addext basicConstraints=critical,CA:FALSE -addext extendedKeyUsage=serverAuth,clientAuth \
    -addext "subjectAltName=$3" -out machine.pem.new
chown axolotl: machine.key machine.pem.new
sync machine.key machine.pem.new
mv machine.pem.new machine.pem
printf '%s\n' "$3" >machine.names
echo issued
