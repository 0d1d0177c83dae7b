#!/usr/bin/env bash
# Runs the pinned Helm, and installs it first if necessary. Needs neither root nor a cluster.
set -euo pipefail
# shellcheck source=tests/kubernetes/paths.sh
. "$(dirname "${BASH_SOURCE[0]}")/paths.sh"

prefix=$(conda_environment helm "${helm_packages[@]}")
exec "$prefix/bin/helm" "$@"
