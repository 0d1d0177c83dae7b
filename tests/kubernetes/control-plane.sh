# The control plane of the cluster: keys, store, API server, controllers, scheduler. To be sourced by cluster.sh.
# shellcheck shell=bash disable=SC2154

# A certificate that the cluster's authority signs.
certify() { # name, subject, subject alternative names or nothing
    openssl req -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -keyout "$1.key" -out "$1.csr" -subj "$2"
    openssl x509 -req -in "$1.csr" -CA ca.crt -CAkey ca.key -CAcreateserial -days 30 -out "$1.crt" \
        ${3:+-extfile <(echo "subjectAltName=$3")}
}

# A user with a token, and the settings with which a client is that user.
add_user() { # name of the file, user, group or nothing
    local token
    token=$(openssl rand -hex 16)
    echo "$token,$2,$1,\"${3:-}\"" >>tokens.csv
    cat >"$1.conf" <<YAML
apiVersion: v1
kind: Config
clusters: [{name: tests, cluster: {server: "https://$control_plane:6443", certificate-authority: "$cluster/keys/ca.crt"}}]
users: [{name: user, user: {token: "$token"}}]
contexts: [{name: tests, context: {cluster: tests, user: user}}]
current-context: tests
YAML
}

make_keys() {
    local number names=DNS:localhost,IP:127.0.0.1
    mkdir -p "$cluster/keys"
    cd "$cluster/keys" || return
    umask 077
    {
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -keyout ca.key -out ca.crt -days 30 \
            -subj /CN=tests
        names+=,DNS:kubernetes,DNS:kubernetes.default,DNS:kubernetes.default.svc,IP:$control_plane,IP:$services.1
        certify api /CN=kube-apiserver "$names"
        certify kubelet-client /O=system:masters/CN=apiserver-kubelet
        openssl genrsa -out accounts.key 2048
        openssl rsa -in accounts.key -pubout -out accounts.pub
    } 2>"$cluster/log/keys"
    : >tokens.csv
    add_user admin admin system:masters
    add_user controllers system:kube-controller-manager
    add_user scheduler system:kube-scheduler
    add_user proxy system:kube-proxy
    for number in $(seq "$most_machines"); do
        add_user "machine$number" "system:node:axk$number" system:nodes
    done
}

# Starts a program beside the API server, and remembers it.
start_service() { # name, command
    nsenter --net=/run/netns/axk-control "${@:2}" </dev/null >"$cluster/log/$1" 2>&1 &
    echo $! >"$cluster/$1.pid"
}

start_api_server() {
    local keys=$cluster/keys
    start_service api-server kube-apiserver --etcd-servers http://127.0.0.1:2379 \
        --bind-address 0.0.0.0 --advertise-address "$control_plane" --secure-port 6443 \
        --tls-cert-file "$keys/api.crt" --tls-private-key-file "$keys/api.key" --client-ca-file "$keys/ca.crt" \
        --token-auth-file "$keys/tokens.csv" --authorization-mode Node,RBAC \
        --enable-admission-plugins NodeRestriction --allow-privileged=true \
        --service-cluster-ip-range "$services.0/24" --service-account-issuer https://kubernetes.default.svc \
        --service-account-key-file "$keys/accounts.pub" --service-account-signing-key-file "$keys/accounts.key" \
        --kubelet-client-certificate "$keys/kubelet-client.crt" --kubelet-client-key "$keys/kubelet-client.key" \
        --kubelet-preferred-address-types InternalIP --enable-priority-and-fairness=false
    wait_for "the API server (its log is $cluster/log/api-server)" 60 \
        curl --noproxy '*' -sfk "https://$control_plane:6443/readyz"
}

start_control_plane() {
    local keys=$cluster/keys
    # Nothing of a test's cluster outlives the machine: no need to wait for the disk.
    start_service etcd etcd --data-dir "$cluster/etcd" --unsafe-no-fsync --logger zap --log-level warn \
        --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379 \
        --listen-peer-urls http://127.0.0.1:2380 --initial-advertise-peer-urls http://127.0.0.1:2380 \
        --initial-cluster default=http://127.0.0.1:2380
    start_api_server
    # Only the controllers that the manifests and the faults depend on.
    local controllers=deployment,replicaset,disruption,garbagecollector,podgc,namespace,resourcequota,endpointslice
    controllers+=,serviceaccount,root-ca-cert-publisher,nodelifecycle,taint-eviction-controller
    controllers+=,persistentvolume-binder,pvc-protection,pv-protection,job,statefulset,endpoint
    # Streaming lists (WatchListClient) need a newer etcd than conda-forge has.
    start_service controllers kube-controller-manager --kubeconfig "$keys/controllers.conf" \
        --service-account-private-key-file "$keys/accounts.key" --root-ca-file "$keys/ca.crt" \
        --use-service-account-credentials --leader-elect=false --secure-port 0 \
        --controllers "$controllers" --node-monitor-grace-period 40s --feature-gates WatchListClient=false
    start_scheduler
    start_dns
    # The tests poll these lists several times a second, and each start of kubectl costs 0.1 s of CPU time.
    # The proxy has no authentication, so it is read-only and serves nothing else.
    start_service list-proxy kubectl proxy --address "$control_plane" --port 8001 --accept-hosts "^$control_plane\$" \
        --accept-paths '^/api/v1/namespaces/axolotl/(pods|persistentvolumeclaims)$' --reject-methods '^[^G]'
}

# Answers for the cluster's own names, and denies all others at once.
start_dns() {
    cat >"$cluster/Corefile" <<TEXT
cluster.local {
    kubernetes {
        kubeconfig $kubeconfig tests
    }
}
. {
    template ANY ANY {
        rcode NXDOMAIN
    }
}
TEXT
    start_service dns "$dns_home/bin/coredns" -conf "$cluster/Corefile"
}

# The store of registry replicas, on no machine that a test can lose.
start_replicas_store() {
    start_service replicas-store etcd --data-dir "$cluster/replicas-store" --logger zap --log-level warn \
        --listen-client-urls "http://$control_plane:2479" --advertise-client-urls "http://$control_plane:2479" \
        --listen-peer-urls http://127.0.0.1:2480 --initial-advertise-peer-urls http://127.0.0.1:2480 \
        --initial-cluster default=http://127.0.0.1:2480
    wait_for "the replicas' etcd" 30 curl --noproxy '*' -sf "http://$control_plane:2479/health"
}

start_scheduler() {
    start_service scheduler kube-scheduler --kubeconfig "$cluster/keys/scheduler.conf" --leader-elect=false \
        --secure-port 0
}

stop_service() { # name
    local file=$cluster/$1.pid pid
    [[ -s $file ]] || return 0
    pid=$(<"$file")
    # The API server would take a minute for an orderly end.
    kill -KILL "$pid" 2>/dev/null || true
    : >"$file"
}
