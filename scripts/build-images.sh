#!/usr/bin/env bash
# Builds the images axolotl-node, axolotl-registry and axolotl-chain.
set -euo pipefail
# shellcheck source=scripts/lib/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/common.sh"

usage() {
    cat <<'TEXT'
Usage: ./scripts/build-images.sh [--tag TAG]

Builds axolotl-node:TAG, axolotl-registry:TAG and axolotl-chain:TAG (default: latest): builds the program, with cargo or
else inside Docker, and runs `axolotl build-images`.

Environment:
  AXOLOTL_BIN       directory with a program built elsewhere: it is taken as it is
  AXOLOTL_PROFILE   release (default), or dist: fully optimised, and slower to build
  CARGO_TARGET_DIR  where the program is built (default: ~/.cache/axolotl/target)
TEXT
}

tag=latest
while (($#)); do
    case $1 in
    --tag)
        [[ ${2:-} =~ ^[A-Za-z0-9_][A-Za-z0-9_.-]*$ ]] || die "--tag: expected a tag, got '${2:-}'"
        tag=$2
        shift
        ;;
    -h | --help)
        usage
        exit 0
        ;;
    *)
        warn "unknown argument: $1"
        usage >&2
        exit 2
        ;;
    esac
    shift
done

need_docker
need_program
exec "$program" build-images --tag "$tag"
