#!/usr/bin/env bash
# A real Kubernetes cluster on one machine, for tests.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=scripts/lib/common.sh
. "$here/../../scripts/lib/common.sh"
# shellcheck source=tests/kubernetes/paths.sh
. "$here/paths.sh"
# shellcheck source=tests/kubernetes/control-plane.sh
. "$here/control-plane.sh"
# shellcheck source=tests/kubernetes/machine.sh
. "$here/machine.sh"
export PATH=$kubernetes_home/bin:$PATH KUBECONFIG=$kubeconfig KUBECACHEDIR=$cluster/kubectl-cache
# Trades memory for CPU time in every Go program of the cluster.
export GOGC=400

# Users are made for so many.
most_machines=9

usage() {
    cat <<'TEXT'
Usage: ./tests/kubernetes/cluster.sh COMMAND

  up MACHINES [IMAGE ...]  start a control plane and MACHINES machines, preloaded with these Docker images
  down                     stop and remove the cluster
  off N | on N             power machine N off or on
  cut N | heal N           disconnect or reconnect its network
  api-off | api-on         stop or start the API server
  volumes COUNT            create volumes of the class `moving`, which any machine can mount
  tied-volumes COUNT       create so many of the class `tied` on each machine, which only that one can mount
  store                    start an etcd for registry replicas, at port 2479 of the control plane
  within N COMMAND         run a command in the network of machine N, which reaches Services
  kubectl ARGUMENTS        run kubectl as the cluster's administrator
  helm ARGUMENTS           run helm as the cluster's administrator

Each machine has a network, a mount and a process namespace of its own, with containerd, kubelet and kube-proxy. This
machine reaches the API server and every pod. Needs root, Docker and cgroup v1; run ./tests/kubernetes/install.sh first.
TEXT
}

wait_for() { # what, seconds, command
    local deadline=$((SECONDS + $2))
    until "${@:3}" >/dev/null 2>&1; do
        ((SECONDS < deadline)) || die "$1: not there after $2 s"
        sleep 0.25
    done
}

need_machine() {
    [[ ${1:-} =~ ^[1-9]$ && -d $cluster/machine$1 ]] || die "there is no machine '${1:-}'"
}

check() {
    ((EUID == 0)) || die "the cluster needs root to create network namespaces"
    if ! conda_is_installed "$kubernetes_home" || [[ -n $(missing_system_packages) ]]; then
        die "Kubernetes or a tool that it needs is not installed; run ./tests/kubernetes/install.sh"
    fi
    # machine_on creates each machine's cgroup in the v1 hierarchies.
    [[ -e /sys/fs/cgroup/cpuset/cpuset.cpus ]] || die "the cluster needs cgroup v1 with the cpuset controller"
    need_docker
}

# The image of the process that holds a pod's namespaces; there is none in Debian.
make_pause_image() {
    local context=$cluster/pause
    mkdir -p "$context"
    cat >"$context/pause.c" <<'C'
#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>

static void end(int signal) { (void)signal; _exit(0); }
static void reap(int signal) { (void)signal; while (waitpid(-1, 0, WNOHANG) > 0) {} }

int main(void) {
    signal(SIGINT, end);
    signal(SIGTERM, end);
    signal(SIGCHLD, reap);
    for (;;) pause();
}
C
    gcc -Os -static -s -o "$context/pause" "$context/pause.c"
    printf 'FROM scratch\nCOPY pause /pause\nUSER 65535:65535\nENTRYPOINT ["/pause"]\n' >"$context/Dockerfile"
    docker build --quiet -t axolotl/pause:1 "$context" >/dev/null
}

make_network() {
    ip netns add axk-switch
    ip -n axk-switch link set lo up
    inside axk-switch sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.rp_filter=0
    ip -n axk-switch link add bridge type bridge
    ip -n axk-switch link set bridge up
    ip -n axk-switch addr add "$switch/24" dev bridge
    ip netns add axk-control
    ip -n axk-control link set lo up
    plug axk-control control "$control_plane"
    # This machine's own port.
    ip link add axk-host type veth peer name port-host netns axk-switch
    ip -n axk-switch link set port-host master bridge
    ip -n axk-switch link set port-host up
    ip addr add "$host/24" dev axk-host
    ip link set axk-host up
    ip route add "$pods.0.0/16" via "$switch" dev axk-host
}

up() { # machines, images
    [[ ${1:-} =~ ^[1-9]$ ]] || die "up: expected a number of machines, 1 to $most_machines"
    local machines=$1 number
    check
    [[ ! -e $cluster ]] || down
    mkdir -p "$cluster"/{log,images,volumes}
    # The caller: scripts/test.sh ends the cluster once it is gone.
    echo "$PPID" >"$cluster/owner"
    (make_keys)
    make_pause_image
    docker save -o "$cluster/images/all.tar" axolotl/pause:1 "${@:2}"
    docker rmi axolotl/pause:1 >/dev/null
    make_network
    start_control_plane
    for number in $(seq "$machines"); do machine_on "$number"; done
    for number in $(seq "$machines"); do
        wait_for "machine $number (its logs are in $cluster/machine$number/log)" 90 kubectl get node "axk$number"
    done
    kubectl wait --for=condition=Ready node --all --timeout=90s >/dev/null
    wait_for "the default service account" 30 kubectl get serviceaccount default
    wait_for "the list proxy" 30 curl --noproxy '*' -sf "http://$control_plane:8001/api/v1/namespaces/axolotl/pods"
    say "$machines machines are ready after $SECONDS s"
}

# Ends processes, mounts, namespaces and files, of whatever is there.
down() {
    local directory name place
    for directory in "$cluster"/machine*/; do
        [[ ! -d $directory ]] || machine_off "$(basename "$directory" | tr -dc 0-9)"
    done
    for name in replicas-store dns list-proxy scheduler controllers api-server etcd; do stop_service "$name"; done
    # A mount is busy until the last process is gone.
    for _ in {1..50}; do
        while IFS= read -r place; do umount "$place" 2>/dev/null || true; done \
            < <(awk -v under="$cluster/" 'index($2, under) == 1 { print $2 }' /proc/mounts | sort -r)
        grep -qF " $cluster/" /proc/mounts || break
        sleep 0.1
    done
    for name in $(ip netns list | awk '/^axk/ { print $1 }'); do ip netns delete "$name"; done
    ip link delete axk-host 2>/dev/null || true
    for directory in /sys/fs/cgroup/*/axk[0-9]*; do
        [[ ! -d $directory ]] || find "$directory" -depth -type d -exec rmdir {} \; 2>/dev/null || true
    done
    ! grep -qF " $cluster/" /proc/mounts || die "$cluster: something is still mounted there"
    rm -rf "${cluster:?}"
}

# Static local volumes: unlike hostPath volumes they honour fsGroup, so unprivileged pods can write to them.
make_volumes() { # class, count, prefix of their names, requirement on the host name
    [[ ${2:-} =~ ^[1-9][0-9]?$ ]] || die "volumes: expected a number, 1 to 99"
    local number
    {
        cat <<YAML
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: $1}
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
YAML
        for number in $(seq "$2"); do
            mkdir -p "$cluster/volumes/$3-$number"
            cat <<YAML
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: $3-$number}
spec:
  capacity: {storage: 10Gi}
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: Retain
  storageClassName: $1
  local: {path: $cluster/volumes/$3-$number}
  nodeAffinity:
    required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, $4}]}]}
YAML
        done
    } | kubectl apply -f - >/dev/null
}

case ${1:-} in
up) up "${@:2}" ;;
down) down ;;
off | on)
    need_machine "${2:-}"
    "machine_$1" "$2"
    ;;
cut | heal)
    need_machine "${2:-}"
    state=up
    [[ $1 == heal ]] || state=down
    ip -n axk-switch link set "port-$2" "$state"
    ;;
api-off)
    # A real scheduler ends when it cannot renew its lease. This one has none, and would go on with the machines that it
    # knew: for up to a minute it would place pods on one that is drained.
    stop_service api-server
    stop_service scheduler
    ;;
api-on)
    start_api_server
    start_scheduler
    ;;
volumes) make_volumes moving "${2:-}" moving "operator: Exists" ;;
tied-volumes)
    for directory in "$cluster"/machine*/; do
        name=axk$(basename "$directory" | tr -dc 0-9)
        make_volumes tied "${2:-}" "tied-$name" "operator: In, values: [$name]"
    done
    ;;
store) start_replicas_store ;;
within)
    need_machine "${2:-}"
    inside "axk$2" "${@:3}"
    ;;
kubectl) exec kubectl "${@:2}" ;;
helm) exec "$here/helm.sh" "${@:2}" ;;
run-machine) run_machine "$2" ;;
-h | --help) usage ;;
*)
    warn "unknown command: '${1:-}'"
    usage >&2
    exit 2
    ;;
esac
