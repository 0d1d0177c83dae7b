#!/usr/bin/env bash
# Builds what is missing, starts an Axolotl chain on this machine, and waits until it takes transactions.
set -euo pipefail
# shellcheck source=scripts/lib/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/common.sh"

usage() {
    cat <<'TEXT'
Usage: ./scripts/start-auto-scaling.sh [--local|--docker] [--nodes N] [--genesis FILE] [--config FILE]

  --local         nodes are processes of this machine: `axolotl up --detach`
  --docker        nodes are containers: `axolotl up --docker`
  --nodes N       validators of a new chain: 1 to 10 (in Docker 1 to 4), default 4
  --genesis FILE  a chain of your own: FILE is geth's genesis JSON without validators, as
                  `axolotl genesis template` writes it
  --config FILE   a settings file, which later starts remember

Without --local or --docker: Docker when it can run the chain, unless AXOLOTL_HOME is set or a chain
of local processes is kept.

Environment:
  AXOLOTL_HOME      everything a local chain keeps (default: .axolotl in the repository)
  GATEWAY_PORT      port on which clients find the chain (default 8545)
  REGISTRY_PORT     port of the registry (default 9090)
  AXOLOTL_BIN       directory with a program built elsewhere (default: build it here)
  AXOLOTL_PROFILE   release (default), or dist: fully optimised, and slower to build
  CARGO_TARGET_DIR  where it is built (default: ~/.cache/axolotl/target)
Every other setting (docs/settings.md) is passed on; with --docker also from .env.

A second start of a running system changes nothing. Stop with ./scripts/stop-auto-scaling.sh.
TEXT
}

options=()
mode=
while (($#)); do
    case $1 in
    --local) mode=local ;;
    --docker) mode=docker ;;
    --nodes)
        [[ ${2:-} =~ ^([1-9]|10)$ ]] || die "--nodes: expected a number from 1 to 10, got '${2:-}'"
        options+=(--nodes "$2")
        shift
        ;;
    --genesis)
        [[ -r ${2:-} ]] || die "--genesis: cannot read '${2:-}'; axolotl genesis template --out FILE writes one"
        options+=("--genesis=$2")
        shift
        ;;
    --config)
        [[ -r ${2:-} ]] || die "--config: cannot read '${2:-}'"
        options+=("--config=$2")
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

if [[ $mode == docker ]]; then
    need_docker
    obstacle=$(docker_obstacle)
    [[ -z $obstacle ]] || die "$obstacle"
elif [[ -n $mode || -e $home/home.json || -e $home/axolotl-home || -n ${AXOLOTL_HOME:-} ]] || ! docker_answers; then
    mode=local
else
    obstacle=$(docker_obstacle)
    volumes=$(docker volume ls -q --filter name=axolotl_)
    [[ -n $obstacle || -n $volumes ]] || obstacle=$(compose_defect)
    if [[ -z $obstacle ]]; then
        mode=docker
        say "A Docker engine answers: nodes become containers (--local for processes)."
    elif [[ -n $volumes ]]; then
        # An empty chain on the same ports would look like lost data.
        die "$obstacle" "Docker holds the data of a chain. --local starts a separate chain of processes."
    else
        mode=local
        say "Nodes become processes, because $obstacle."
    fi
fi
need_program
if [[ $mode == docker ]]; then
    "$program" up --docker --home "$home" --compose-file "$repository/docker-compose.registry.yml" "${options[@]}"
else
    "$program" up --detach --home "$home" "${options[@]}"
fi
say ""
say "To call the program as 'axolotl' in this shell:"
say "  export PATH=$(printf %q "$(dirname "$program")"):\$PATH"
say "Try next:"
say "  axolotl status"
say "  axolotl logs -f"
say "  axolotl bench --rate 100 --duration 10s"
say "  curl -s http://localhost:${REGISTRY_PORT:-9090}/status | jq .healthy_nodes"
say "  ${AXOLOTL_HOME:+AXOLOTL_HOME=$(printf %q "$home") }./scripts/stop-auto-scaling.sh"
