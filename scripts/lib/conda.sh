# Programs from conda-forge and PyPI. To be sourced; needs no other library.
# shellcheck shell=bash

# Prints the prefix of the environment NAME with the packages SPEC..., whether or not it is installed.
# The path depends on the specs, so changing a version never modifies an environment that is in use.
conda_prefix() { # NAME SPEC...
    local digest
    digest=$(printf '%s\n' "${@:2}" | sha256sum)
    printf '%s\n' "$HOME/.cache/axolotl/conda/$1-${digest:0:12}"
}

# Whether the installation into PREFIX ran to completion.
conda_is_installed() { [[ -e $1/.complete ]]; } # PREFIX

# Installs an environment unless it is cached, and prints its prefix. Concurrent calls are safe.
#
#     prefix=$(conda_environment etcd etcd=3.4.16)
conda_environment() { # NAME SPEC...
    if (($# < 2)); then
        echo "usage: conda_environment NAME SPEC..." >&2
        return 2
    fi
    local prefix root
    prefix=$(conda_prefix "$@")
    root=${prefix%/*}
    if ! conda_is_installed "$prefix"; then
        if ! command -v micromamba >/dev/null; then
            echo "error: cannot install ${*:2}: micromamba is missing; install it and add it to PATH" >&2
            return 1
        fi
        mkdir -p "$root" || return
        # One lock for all environments, which share a package cache. `set -e` does not apply in here.
        (
            flock 9 || exit
            conda_is_installed "$prefix" && exit
            echo "installing ${*:2} from conda-forge"
            rm -rf "$prefix" &&
                micromamba create --yes --quiet --root-prefix "$root/.micromamba" --prefix "$prefix" \
                    --override-channels --channel conda-forge "${@:2}" 9>&- &&
                touch "$prefix/.complete"
        ) 9>"$root/.lock" >&2 || {
            echo "error: could not install ${*:2} from conda-forge" >&2
            return 1
        }
    fi
    printf '%s\n' "$prefix"
}

# Installs Python programs from PyPI unless they are cached, and prints their prefix. conda-forge is releases behind with them.
#
#     prefix=$(pypi_environment ruff ruff==0.17.9)
pypi_environment() { # NAME REQUIREMENT...
    local python prefix
    python=$(conda_environment python python=3.15.1) || return
    prefix=$(conda_prefix "$@" "$python")
    if ! conda_is_installed "$prefix"; then
        (
            flock 9 || exit
            conda_is_installed "$prefix" && exit
            echo "installing ${*:2} from PyPI"
            "$python/bin/python" -m venv --clear "$prefix" 9>&- &&
                "$prefix/bin/python" -m pip install --quiet --disable-pip-version-check --only-binary :all: "${@:2}" 9>&- &&
                touch "$prefix/.complete"
        ) 9>"$prefix.lock" >&2 || {
            echo "error: could not install ${*:2} from PyPI" >&2
            return 1
        }
    fi
    printf '%s\n' "$prefix"
}

# Prints the prefix of cargo-nextest and Compose.
nextest_environment() {
    conda_environment tests docker-compose=5.5.1 cargo-nextest=0.9.132
}

# Puts etcd and etcdctl on the PATH.
need_etcd() {
    local prefix
    prefix=$(conda_environment etcd etcd=3.4.16) || return
    PATH=$PATH:$prefix/bin
}

# Puts weed, an S3 server, on the PATH.
need_seaweedfs() {
    local prefix
    prefix=$(conda_environment seaweedfs seaweedfs=4.18) || return
    PATH=$PATH:$prefix/bin
}

# Prints the prefix of ansible-playbook and ansible-lint. It has a Python of its own, so keep it off the PATH of other tools.
ansible_environment() {
    pypi_environment ansible ansible-core==2.22.1 ansible-lint==27.1.0
}
