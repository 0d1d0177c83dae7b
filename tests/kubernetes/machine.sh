# A machine of the cluster: network, mount, host name and process namespaces of its own, with a container runtime, a kubelet
# and a proxy. To be sourced by cluster.sh.
# shellcheck shell=bash disable=SC2154

# Not `ip netns exec`, which hides the cgroups under a new /sys.
inside() { nsenter --net="/run/netns/$1" "${@:2}"; }

# Connects a namespace with the switch.
plug() { # namespace, name of the port, address
    ip -n axk-switch link add "port-$2" type veth peer name eth0 netns "$1"
    ip -n axk-switch link set "port-$2" master bridge
    ip -n axk-switch link set "port-$2" up
    ip -n "$1" addr add "$3/24" dev eth0
    ip -n "$1" link set eth0 up
    ip -n "$1" route add default via "$switch"
}

write_machine_settings() { # number
    local number=$1 name=axk$1 home=$cluster/machine$1
    cat >"$home/cni/10-pods.conflist" <<JSON
{"cniVersion": "0.4.0", "name": "pods", "plugins": [
  {"type": "bridge", "bridge": "cni0", "isGateway": true, "ipMasq": false, "hairpinMode": true,
   "ipam": {"type": "host-local", "dataDir": "$home/lib/cni", "ranges": [[{"subnet": "$pods.$number.0/24"}]],
            "routes": [{"dst": "0.0.0.0/0"}]}},
  {"type": "portmap", "capabilities": {"portMappings": true}}]}
JSON
    # Oom scores are lowered by those who may: CAP_SYS_RESOURCE is seldom given inside of a container.
    cat >"$home/containerd.toml" <<TOML
version = 2
root = "$home/containerd"
state = "$home/run/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.btrfs",
  "io.containerd.snapshotter.v1.zfs", "io.containerd.snapshotter.v1.devmapper"]
[grpc]
  address = "$home/run/containerd.sock"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "axolotl/pause:1"
  disable_apparmor = true
  restrict_oom_score_adj = true
  [plugins."io.containerd.grpc.v1.cri".containerd]
    snapshotter = "overlayfs"
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "$kubernetes_home/lib/cni"
    conf_dir = "$home/cni"
TOML
    cat >"$home/kubelet.yaml" <<YAML
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
address: $network.$number
authentication: {anonymous: {enabled: false}, webhook: {enabled: true}, x509: {clientCAFile: $cluster/keys/ca.crt}}
authorization: {mode: Webhook}
cgroupDriver: cgroupfs
cgroupRoot: /$name
containerRuntimeEndpoint: unix://$home/run/containerd.sock
volumePluginDir: $home/lib/volume-plugins
failSwapOn: false
oomScoreAdj: 0
resolvConf: ""
clusterDomain: cluster.local
clusterDNS: [$control_plane]
# Images cannot be pulled again, so keep them however full the host's disk is.
imageGCHighThresholdPercent: 100
nodeStatusUpdateFrequency: 2s
evictionHard: {memory.available: 100Mi, nodefs.available: "1%", imagefs.available: "1%"}
healthzBindAddress: 127.0.0.1
YAML
}

# What runs inside of a machine: its first process, with which everything in it ends.
run_machine() { # number
    local number=$1 name=axk$1 home=$cluster/machine$1 directory setting file image socket
    socket=$home/run/containerd.sock
    hostname "$name"
    mkdir -p /var/log/pods /var/log/containers
    # Hard-coded paths, which the machines would otherwise share with each other and with the host's Docker engine.
    for directory in /run/netns /run/containerd /var/lib/kubelet /var/lib/cni; do
        mkdir -p "$directory"
        mount -t tmpfs none "$directory"
    done
    # The kubelet would set these for the whole machine: it sees files of its own.
    for setting in vm/overcommit_memory=1 kernel/panic=10 kernel/panic_on_oops=1; do
        file=$home/run/$(basename "${setting%=*}")
        echo "${setting#*=}" >"$file"
        mount --bind "$file" "/proc/sys/${setting%=*}"
    done
    mount --bind "$home/log/pods" /var/log/pods
    mount --bind "$home/log/containers" /var/log/containers
    mount --make-rshared /
    containerd --config "$home/containerd.toml" --log-level warn >"$home/log/containerd" 2>&1 &
    until [[ -S $socket ]]; do sleep 0.1; done
    for image in "$cluster"/images/*.tar; do
        ctr -a "$socket" -n k8s.io images import "$image" >/dev/null
    done
    kube-proxy --kubeconfig "$cluster/keys/proxy.conf" --hostname-override "$name" --proxy-mode iptables \
        --cluster-cidr "$pods.0.0/16" --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0s \
        --conntrack-tcp-timeout-close-wait 0s --healthz-bind-address 127.0.0.1 >"$home/log/proxy" 2>&1 &
    exec kubelet --config "$home/kubelet.yaml" --kubeconfig "$cluster/keys/machine$number.conf" \
        --hostname-override "$name" --node-ip "$network.$number" --root-dir "$home/kubelet" --cert-dir "$home/lib/pki" \
        --housekeeping-interval 1m \
        --node-labels "topology.kubernetes.io/zone=zone$number,topology.kubernetes.io/region=here" \
        >"$home/log/kubelet" 2>&1
}

machine_on() { # number
    local number=$1 name=axk$1 home=$cluster/machine$1 group
    if [[ ! -e /run/netns/$name ]]; then
        ip netns add "$name"
        ip -n "$name" link set lo up
        plug "$name" "$number" "$network.$number"
        ip -n axk-switch route add "$pods.$number.0/24" via "$network.$number"
        inside "$name" sysctl -qw net.ipv4.ip_forward=1
    fi
    for group in /sys/fs/cgroup/*/; do
        [[ $group == /sys/fs/cgroup/unified/ ]] || mkdir -p "$group$name"
    done
    for group in cpus mems; do
        cat "/sys/fs/cgroup/cpuset/cpuset.$group" >"/sys/fs/cgroup/cpuset/$name/cpuset.$group"
    done
    rm -rf "$home/run"
    mkdir -p "$home"/{run,lib,containerd,cni,log/pods,log/containers,kubelet}
    write_machine_settings "$number"
    # No file of the caller stays open in it: a reader of its output would wait for the machine's end.
    setsid nsenter --net="/run/netns/$name" unshare --mount --uts --ipc --pid --fork --kill-child --mount-proc \
        "$here/cluster.sh" run-machine "$number" </dev/null >"$home/log/machine" 2>&1 &
    echo $! >"$home/pid"
}

# Pulls the plug: the namespace's first process, and all under it, at once.
machine_off() { # number
    local file=$cluster/machine$1/pid pid
    [[ -s $file ]] || return 0
    pid=$(<"$file")
    pkill -KILL -P "$pid" || true
    kill -KILL "$pid" 2>/dev/null || true
    : >"$file"
}
