#!/usr/bin/env bash
# Stops what ./scripts/start-auto-scaling.sh started.
set -euo pipefail
# shellcheck source=scripts/lib/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/common.sh"

usage() {
    cat <<'TEXT'
Usage: ./scripts/stop-auto-scaling.sh [--local|--docker] [--wipe [--yes]]

Stops local processes and containers alike; containers are removed.

  --local   only processes, by `axolotl down` (so too when AXOLOTL_HOME names a chain of processes)
  --docker  only containers
  --wipe    remove the chain too: keys, blocks, logs, tokens, volumes; refused while anything uses them
  --yes     with --wipe: do not ask, although it is no development chain

Environment: AXOLOTL_HOME, REGISTRY_PORT as for ./scripts/start-auto-scaling.sh
TEXT
}

options=()
mode=
while (($#)); do
    case $1 in
    --local) mode=local ;;
    --docker) mode=docker ;;
    --wipe | --yes) options+=("$1") ;;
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
[[ -n $mode || -z ${AXOLOTL_HOME:-} ]] || mode=local

program=$(binaries)/axolotl

stop_containers() {
    need_docker
    if [[ ! -x $program ]]; then
        local left
        left=$(docker ps -aq --filter label=org.axolotl.network; docker volume ls -q --filter name=axolotl_)
        [[ -n $left ]] || return 0
        need_program
    fi
    "$program" down --docker --home "$home" --compose-file "$repository/docker-compose.registry.yml" "${options[@]}"
}

if [[ $mode == docker ]]; then
    stop_containers
    exit 0
fi
if [[ -z $mode ]] && have docker; then
    if docker_answers; then
        stop_containers
    else
        warn "Containers were not checked: $(docker_fault)"
    fi
fi
if [[ -x $program ]]; then
    "$program" down --home "$home" "${options[@]}"
elif [[ -e $home ]]; then
    die "$program is missing, and $home holds a chain: name the program's directory with AXOLOTL_BIN"
else
    say "No local chain was ever started in $home."
fi
