#!/usr/bin/env bash
# Installs what the Kubernetes test cluster needs.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=scripts/lib/common.sh
. "$here/../../scripts/lib/common.sh"
# shellcheck source=tests/kubernetes/paths.sh
. "$here/paths.sh"

case ${1:-} in
'') ;;
-h | --help)
    cat <<'TEXT'
Usage: ./tests/kubernetes/install.sh

Installs Kubernetes, etcd, the CNI plugins, CoreDNS and Helm from conda-forge into ~/.cache/axolotl/conda (needs micromamba),
and missing system tools such as containerd with apt-get (needs root). Does nothing if everything is installed.
The cluster also needs a running Docker engine, from which it copies images.
TEXT
    exit 0
    ;;
*) die "unknown argument: $1" ;;
esac

mapfile -t missing < <(missing_system_packages)
if ((${#missing[@]} > 0)); then
    if ((EUID != 0)) || ! have apt-get; then
        die "missing packages: ${missing[*]}" "Install them, or run this script as root on Debian or Ubuntu."
    fi
    apt-get update -q
    DEBIAN_FRONTEND=noninteractive apt-get install -y -q -o DPkg::Lock::Timeout=300 "${missing[@]}"
fi
conda_environment kubernetes "${kubernetes_packages[@]}" >/dev/null
conda_environment coredns "${dns_packages[@]}" >/dev/null
conda_environment helm "${helm_packages[@]}" >/dev/null
