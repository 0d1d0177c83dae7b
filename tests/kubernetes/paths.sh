# Packages, paths and addresses of the test cluster. To be sourced; the caller has `set -euo pipefail`.
# shellcheck shell=bash disable=SC2034

# shellcheck source=scripts/lib/conda.sh
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib/conda.sh"

kubernetes_packages=(kubernetes-{server,node,client}"=1.34.3" "etcd=3.4.16" "cni-plugins=1.3.0")
kubernetes_home=$(conda_prefix kubernetes "${kubernetes_packages[@]}")
dns_packages=("coredns=1.8.4")
dns_home=$(conda_prefix coredns "${dns_packages[@]}")
helm_packages=("kubernetes-helm=4.2.0")

# Prints the Debian package of each required tool that is missing.
missing_system_packages() {
    local entry
    for entry in containerd ctr:containerd runc gcc openssl curl iptables ip:iproute2 nsenter:util-linux sysctl:procps; do
        command -v "${entry%:*}" >/dev/null || echo "${entry#*:}"
    done | sort -u
}

# Of the running cluster. A fixed place, so that one whose test was killed can be found and ended.
cluster=/var/tmp/kubernetes-of-tests
kubeconfig=$cluster/keys/admin.conf

# The machines' network, that of pods (a /24 for each machine), and that of services.
network=10.213.8
pods=10.215
services=10.214.0
control_plane=$network.250
switch=$network.254
host=$network.253
