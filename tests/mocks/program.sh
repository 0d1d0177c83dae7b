#!/usr/bin/env bash
# Stands in for the program by whose name it is called; see tests/tests/scenarios/first_command.rs.
# Without MOCK_* variables it is a complete toolchain, and a rootless Docker with the Compose plugin.
call="${0##*/} $*"
case $call in
"docker version "*) echo "${MOCK_ENGINE:-26.0.0}" ;;
"docker info "*) echo "${MOCK_INFO:-Ubuntu 24.04 LTS /var/lib/docker}" ;;
"docker context inspect "*) echo "${MOCK_CONTEXT:-unix://rootless.sock}" ;;
"docker volume ls "*) echo "${MOCK_VOLUMES:-}" ;;
"docker volume inspect "*) exit 1 ;;
"docker compose version") [[ ${MOCK_PLUGIN:-} != none ]] ;;
"docker-compose version --short") [[ ${MOCK_COMPOSE:-} != none ]] && echo "${MOCK_COMPOSE:-1.29.2}" ;;
docker?compose*" up "*)
    # Fails, so that the caller prints this and does not wait for a chain.
    echo "${call%% -*} mounts ${DOCKER_SOCKET:-}" >&2
    exit 1
    ;;
"cc -print-file-name=libc.a") echo "${MOCK_LIBC:-/usr/lib/libc.a}" ;;
"rustc -vV") echo "host: mock" ;;
"cargo build "*) echo "compiled with ${RUSTFLAGS-the default flags}" ;;
"axolotl "*) echo "ran $call" ;;
esac
