# What test.sh, lint.sh and soak.sh share. To be sourced after common.sh.
# shellcheck shell=bash disable=SC2154

# shellcheck source=scripts/lib/conda.sh
. "$repository/scripts/lib/conda.sh"

# A selection without the package axolotl resolves other features, and compiles dependencies again.
workspace=(--release --workspace --locked)
# Cargo's arguments for the test binaries of this run, and the test runner's for the tests in them. See select_tests.
selection=("${workspace[@]}" --tests)
selected_tests=()
# Tests run the program that is built with them.
unset AXOLOTL_BIN AXOLOTL_PROFILE
# Python packages are compiled on first use.
unset PYTHONDONTWRITEBYTECODE

step_name=
step_began=$SECONDS

end_step() {
    [[ -z $step_name ]] || say "---- $step_name: $((SECONDS - step_began)) s"
}

# Prints what is done next.
step() {
    end_step
    step_name=$1
    step_began=$SECONDS
    say ""
    say "==== $1"
}

done_all() {
    end_step
    say ""
    say "All passed in $SECONDS s."
}

# Narrows the run to the tests that a filter matches, and the build to their binaries. Without Python, all binaries are built.
select_tests() { # TIER [FILTER...]
    (($# > 1)) || return 0
    # An edit then costs only the units that it touches. The first build costs more, so unfiltered runs do without.
    # Cargo keeps both forms of our crates, and shares the dependencies (docs/decisions/0030-build-profiles.md).
    export CARGO_PROFILE_RELEASE_INCREMENTAL=true CARGO_PROFILE_RELEASE_CODEGEN_UNITS=256
    selected_tests=("${@:2}")
    have python3 || return 0
    local found
    found=$("$repository/scripts/lib/select_tests.py" "$@")
    mapfile -t selected_tests <<<"$found"
    read -ra selection <<<"--release --locked ${selected_tests[0]}"
    selected_tests[0]=--exact
}

# Whether a selected binary runs the program without Cargo's knowledge.
tests_need_program() {
    [[ " ${selection[*]} " =~ \ (--tests|scenarios|registry)\  ]]
}

build_tests() {
    step "build"
    adopt_build
    # In one command, the program and those tests compile side by side.
    ! tests_need_program || cargo build "${selection[@]}" --bin axolotl
    cargo test "${selection[@]}" --no-run 2>&1 | sed '/^ *Executable /d'
}

build_test_images() {
    step "images"
    AXOLOTL_BIN=$(binaries) "$repository/scripts/build-images.sh" --tag test
    export TEST_IMAGES_BUILT=1
}

random_seed() {
    say $((RANDOM << 30 | RANDOM << 15 | RANDOM | 1))
}

has_terminal() {
    (: </dev/tty) 2>/dev/null
}

# Runs the tests of a profile in .config/nextest.toml, with a copy of the output in tests.log.
run_nextest() { # PROFILE [ARGUMENT...]
    local session=() code=0
    # Linux shares the CPU between sessions and control groups first (sched(7)). A CI job may have neither: then each thread of
    # the tests weighs as much as all containers together, and starves them. A terminal implies a session, and Ctrl-C needs it.
    if [[ -n ${uses_system:-} ]] && ! has_terminal; then
        # Signals to this script's process group do not reach the new session.
        session=(setsid --wait setpriv --pdeathsig TERM)
    fi
    "${session[@]}" cargo nextest run "${selection[@]}" --profile "$@" 2>&1 | tee "$TMPDIR/tests.log" || code=$?
    print_slowest "$TMPDIR/tests.log"
    return "$code"
}

print_slowest() { # LOG
    say ""
    say "Slowest tests:"
    sed -nE '/^ +Summary /q; s/^ +(PASS|LEAK|FAIL|TIMEOUT|SIG[A-Z]+) \[ *([0-9.]+)s\] (\([^)]*\) )?/\2 /p' "$1" |
        sort -rn | awk 'NR <= 10 { printf "%8.1f s  %s %s\n", $1, $2, $3 }'
}

# Like run_nextest, but ends with the failures.
run_tests() { # PROFILE [ARGUMENT...]
    run_nextest "$@" || fail_with "$TMPDIR/tests.log"
}

# Replaces this shell with a command that gets only the CPU time that nothing else wants. Where Linux shares the CPU
# between sessions first, that takes a session of its own with the lowest weight.
exec_when_idle() { # COMMAND...
    exec setsid sh -c 'echo 19 2>/dev/null >/proc/self/autogroup; exec chrt --idle 0 "$@"' sh "$@"
}

# Repeats each failure with its seed, last steps and error, without the node logs that bury them. Print nothing after it:
# a CI system may keep only the end of the output.
fail_with() { # LOG...
    step "failures"
    awk 'FNR == 1 && summary { print summary; summary = "" }
        /^ +Summary / { summary = $0 }
        !summary { next }
        /^ +(FAIL|TIMEOUT|SIG[A-Z]+) \[/ { print; count = left = 0; next }
        /AXOLOTL_SEED=/ { print; next }
        /^ +test .* FAILED$/ { for (i = (count > 12 ? count - 12 : 0); i < count; i++) print substr(steps[i], 1, 300) }
        { steps[count++] = $0 }
        /^ +Error: | panicked at / { left = 6 }
        left-- > 0 { print substr($0, 1, 1500) }
        END { print summary }' "$@"
    # Last, one line for each failure.
    awk 'function flush() { if (name) print name ": " substr(error ? error : "no error printed", 1, 300); name = error = more = "" }
        FNR == 1 { flush(); summary = 0 }
        /^ +Summary / { summary = 1 }
        !summary { next }
        { line = $0; sub(/^ +/, "", line) }
        /^ +(FAIL|TIMEOUT|SIG[A-Z]+) \[/ { flush(); match($0, /[0-9.]+s/); name = $1 " " substr($0, RSTART, RLENGTH) " " $NF; next }
        /^ +Error: |^ +thread .* panicked at / { error = line; sub(/^thread .* panicked at /, "", error); more = 4; next }
        /^ +([Ss]tack backtrace|note: run with)/ { more = 0 }
        more > 0 && NF { error = error " " line; more-- }
        END { flush() }' "$@"
    return 1
}

# Fails unless every test function in the sources is run by a tier, and can be found by a filter. This also catches a file
# without its `mod` line.
check_tiers() {
    step "every test is in a tier"
    local tier missing
    for tier in quick system; do
        cargo nextest list "${selection[@]}" --cargo-quiet --profile "${tier/quick/default}" --message-format oneline |
            sort >"$TMPDIR/$tier.list"
        missing=$("$repository/scripts/lib/select_tests.py" "$tier" --list | sort | comm -13 - "$TMPDIR/$tier.list")
        [[ -z $missing ]] || die_listing "$missing" "scripts/lib/select_tests.py does not find these tests of the $tier tier:"
    done
    sort -u "$TMPDIR/quick.list" "$TMPDIR/system.list" | sed 's/.*[ :]//' | sort >"$TMPDIR/listed"
    git grep --untracked -hE -A8 '^ *#\[(tokio::)?test' -- '*.rs' |
        awk '/^ *#\[(tokio::)?test/ { is_test = 1 }
            is_test && /fn / { if (match($0, /fn [a-z0-9_]+/)) print substr($0, RSTART + 3, RLENGTH - 3); is_test = 0 }' |
        sort >"$TMPDIR/written"
    missing=$(comm -13 "$TMPDIR/listed" "$TMPDIR/written")
    [[ -z $missing ]] || die_listing "$missing" "no tier runs these tests:"
    say "$(wc -l <"$TMPDIR/listed") tests"
}

# Installs and starts what most system tests need.
prepare_system() {
    install_tools
    need_build_tools
    step "Compose, nextest, etcd and S3"
    local prefix
    prefix=$(nextest_environment)
    export AXOLOTL_COMPOSE_V1=${AXOLOTL_COMPOSE_V1:-$(command -v docker-compose)}
    PATH=$prefix/bin:$PATH
    need_etcd
    need_seaweedfs
    need_engine
    uses_system=yes
    remove_ownerless
}

# Installs what the tests of Kubernetes, packages and playbooks need. Beside the tests, this takes ten times as long.
prepare_platforms() {
    step "Kubernetes, Debian and Ansible"
    "$repository/tests/kubernetes/install.sh"
    "$repository/tests/packages/root.sh"
    "$repository/tests/machines/machines.sh" fetch
}

# Installs the Debian packages that are missing.
install_tools() {
    ((EUID == 0)) || die "system tests need root, for network namespaces, mounts and packet captures" \
        "./scripts/test.sh runs the quick tier, which does not."
    local missing=()
    have curl || missing+=(curl)
    have jq || missing+=(jq)
    have git || missing+=(git)
    have xz || missing+=(xz-utils)
    { have cc && have make && have perl; } || missing+=(build-essential)
    have python3 || missing+=(python3)
    have docker || missing+=(docker.io)
    have docker-compose || missing+=(docker-compose)
    have ip || missing+=(iproute2)
    have strace || missing+=(strace)
    have openssl || missing+=(openssl)
    have softhsm2-util || missing+=(softhsm2)
    have pkcs11-tool || missing+=(opensc)
    /usr/bin/python3 -c 'import PyKCS11' 2>/dev/null || missing+=(python3-pykcs11)
    have chromium || missing+=(chromium)
    have debootstrap || missing+=(debootstrap)
    have systemd-nspawn || missing+=(systemd-container)
    have ssh || missing+=(openssh-client)
    have haproxy || missing+=(haproxy)
    have nft || missing+=(nftables)
    have dpkg-scanpackages || missing+=(dpkg-dev)
    have prometheus || missing+=(prometheus)
    have prometheus-alertmanager || missing+=(prometheus-alertmanager)
    /usr/bin/python3 -c 'import venv, ensurepip' 2>/dev/null || missing+=(python3-venv)
    ((${#missing[@]})) || return 0
    have apt-get || die "missing: ${missing[*]}. Install them and run this script again."
    step "apt-get install ${missing[*]}"
    apt-get update -q
    DEBIAN_FRONTEND=noninteractive apt-get install -y -q "${missing[@]}"
    # The tests start these themselves. As services they would take the port of a registry, 9090.
    local package
    for package in "${missing[@]}"; do
        [[ $package =~ ^(prometheus|haproxy) && -d /run/systemd/system ]] || continue
        systemctl disable --now "$package" || true
    done
}

# The tests with containers need an engine; starts one if none answers.
need_engine() {
    docker_answers && return
    if have dockerd; then
        step "dockerd"
        # Outlives this script, as an engine does that the machine starts.
        setsid dockerd </dev/null >"/var/log/axolotl-dockerd.log" 2>&1 &
        disown
        local deadline=$((SECONDS + 60))
        while ((SECONDS < deadline)); do
            docker_answers && return
            sleep 0.5
        done
        warn "dockerd did not come up; the end of its log:"
        tail -n 15 "/var/log/axolotl-dockerd.log" >&2 || true
    fi
    need_docker
}

# Gives the tests a temporary directory of their own, and leaves no process and no file behind,
# however they end.
own_temporary_directory() {
    TMPDIR=$(mktemp -d "${TMPDIR:-/tmp}/axolotl-run-XXXXXX")
    # Some tests run a node as another user.
    chmod 711 "$TMPDIR"
    export TMPDIR
    trap leave_nothing EXIT
}

# Removes containers, volumes and networks of tests that were killed: their names hold the number of the
# test's process. A Kubernetes cluster has it in a file.
remove_ownerless() {
    local name pid owner=/var/tmp/kubernetes-of-tests/owner
    if [[ -s $owner && ! -d /proc/$(<"$owner") ]]; then
        "$repository/tests/kubernetes/cluster.sh" down || true
    fi
    for name in /var/tmp/beds-of-tests/axt*; do
        [[ $name =~ /axt([0-9]+)$ && ! -d /proc/${BASH_REMATCH[1]} ]] || continue
        BED=${name##*/} "$repository/tests/machines/machines.sh" down || true
    done
    while IFS= read -r name; do
        [[ $name =~ ^axt([0-9]+)- ]] || continue
        pid=${BASH_REMATCH[1]}
        [[ ! -d /proc/$pid ]] || continue
        # The registry first: it would replace what is removed before it.
        docker rm -f "axt$pid-registry" "axt$pid-settings" >/dev/null 2>&1 || true
        docker ps -aq --filter "label=org.axolotl.network=axt$pid-net" | xargs -r docker rm -f >/dev/null || true
        docker volume ls -q --filter "name=axolotl_axt$pid-" | xargs -r docker volume rm -f >/dev/null || true
        docker network rm "axt$pid-net" >/dev/null 2>&1 || true
    done < <(docker network ls --format '{{.Name}}' --filter name=axt 2>/dev/null || true)
    while IFS= read -r name; do
        [[ $name =~ ^axt([0-9]+) && ! -d /proc/${BASH_REMATCH[1]} ]] || continue
        ip netns delete "${name%% *}" 2>/dev/null || true
    done < <(ip netns list 2>/dev/null || true)
}

leave_nothing() {
    local code=$? environ pid
    # Tests in the background, when this script was interrupted.
    jobs -p | xargs -r kill 2>/dev/null || true
    # Tests that still run and clusters whose test was killed: their environment names the directory, like
    # that of this script.
    for _ in {1..20}; do
        local found=no
        while IFS= read -r environ; do
            pid=${environ#/proc/}
            pid=${pid%/environ}
            case $(readlink "/proc/$pid/exe" 2>/dev/null) in
            */axolotl | */axolotl-registry | */etcd | */prometheus | */prometheus-alertmanager | */systemd-nspawn | \
                */weed | */build/*/out/* | *' (deleted)')
                found=yes
                kill -KILL "$pid" 2>/dev/null || true
                ;;
            esac
        done < <(grep -lsaF "$TMPDIR" /proc/[0-9]*/environ 2>/dev/null || true)
        [[ $found == yes ]] || break
        sleep 0.1
    done
    [[ -z ${uses_system:-} ]] || remove_ownerless
    rm -rf -- "${TMPDIR:?}"
    exit "$code"
}
