# Object names are fixed: install one release per namespace.

# `tag` defaults to the chart's appVersion; `digest` (sha256:…) overrides it.
images:
  # Nodes, gateway and followers.
  node: {repository: axolotl-node, tag: "", digest: ""}
  registry: {repository: axolotl-registry, tag: "", digest: ""}

# For all pods, such as [{name: pull}].
imagePullSecrets: []

# Listen on IPv6 too. Needed if a pod's first or only address is an IPv6 address.
ipv6: false

# Leave the user and group ids of all pods to a cluster that assigns them, such as OpenShift. Otherwise they are 65532.
# Choose before installing: the files on the volumes keep their owner.
assignedUserIds: false

# Any setting of docs/configuration.md, in lower case. A top-level key applies to every role that has the setting; the
# tables `registry`, `gateway` and `node` apply to one role.
#
#   recovery_trust: byzantine
#   rpc_token_file: /etc/axolotl/files/token
#   node: {state_history: all}
#
# A real chain needs a token for its clients, or `without: [tokens]`, which declares it public.
settings:
  log_format: json

# An existing Secret with the files that settings name. It is mounted at /etc/axolotl/files: all of it in the registry, and in
# gateways and followers only the keys that their own settings name.
filesSecret: ""

# An existing claim that the registry mounts at /mnt/files, for settings.backup_url and settings.genesis_template_file.
# Replicas need ReadWriteMany.
filesClaim: ""

# The genesis template: --set-file genesis=genesis.json. Without one, the chain is the development chain, whose keys are public.
# Above 750 kB, use filesClaim.
genesis: null

# Restores a lost chain at `helm install`, and never at an upgrade. Pass these with --set, so that no later install has them.
restore:
  # An s3:// URL, or a directory in /mnt/files. It is read with settings.backup_password_file and backup_credentials_file.
  source: ""
  # An earlier block, and a timeline of `axolotl backup list`. Default: the latest.
  height: null
  timeline: null
  # Claims of surviving nodes, which may hold later blocks.
  disks: []
  # Without both, the Job `restore` logs its plan and fails.
  oldSiteIsOff: false
  acceptDataLoss: false
  # With offline keys: the approved record, --set-file restore.approvals=restart.json.
  approvals: ""

# Each `podTemplate` takes metadata.labels, metadata.annotations, spec.imagePullSecrets, spec.nodeSelector, spec.tolerations,
# spec.affinity, spec.priorityClassName and spec.runtimeClassName. All but the registry also take spec.serviceAccountName.

nodes:
  # Synced nodes that replace a validator at once, each with its own pod and volume. Production: 1 or 2.
  spares: 0
  # Request and limit.
  memory: 512Mi
  storage:
    size: 10Gi
    # Volumes are expanded up to this size as they fill, if their class has allowVolumeExpansion. Empty: never.
    limit: ""
    # Empty: the cluster's default class.
    className: ""
    accessMode: ReadWriteOnce
  podTemplate: {}

registry:
  # More than one needs etcd, a host for each, and the cluster's DNS.
  replicas: 1
  etcd:
    # host:port of each member. Empty: the store is on the registry's volume.
    endpoints: []
    # One for each chain.
    prefix: axolotl
    # An existing Secret with ca.crt, tls.crt and tls.key. Empty: no TLS.
    tlsSecret: ""
    # A Job that runs before the replicas start. `init` creates the store of a new chain, on install only. `move` moves the store
    # from the volume of a stopped registry. `recover` accepts a restored etcd. Use `none` to reinstall, and with tools that treat
    # every sync as an install.
    setup: init
  # With etcd: an existing Secret with authority_key and admin_token, which all replicas share.
  keysSecret: ""
  # The claim survives `helm uninstall`. With etcd, each replica has one.
  storage:
    size: 1Gi
    className: ""
    # Use this claim instead of creating one.
    existingClaim: ""
  service:
    # A fixed address, which nodes and gateway then use instead of the cluster's DNS.
    clusterIP: ""
  # Creates a ClusterRole with which the registry reads the zone of each host, and spreads the gateways over zones.
  # Without it, each host is a zone.
  readZones: false
  # A cloud role for the backup's bucket, such as {eks.amazonaws.com/role-arn: …}. They go on the service account `registry`, and
  # on an account `restore` for that Job.
  serviceAccountAnnotations: {}
  # Includes up to 100 MB for the continuous backup.
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 256Mi}
  podTemplate: {}

gateway:
  replicas: 2
  # How long a deleted pod goes on serving. Raise it to the time that your load balancer takes to drop a target.
  stopDelaySeconds: 5
  # A claim with the copy of an old chain (docs/migration.md), which is mounted read-only at /history. Set
  # settings.gateway.history_url to that path.
  historyClaim: ""
  service:
    type: ClusterIP
    annotations: {}
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 256Mi}
  podTemplate: {}

# Nodes that get their blocks over JSON-RPC (docs/followers.md), behind the Service `followers`. They run images.node.
followers:
  replicas: 0
  # Install no registry, nodes or gateway: the chain runs elsewhere.
  only: false
  # Node settings, on top of the top-level keys of `settings`.
  #
  #   follow: [https://rpc.acme.example:8545]    # or http://gateway:8545, the chain of this release
  #   genesis_hash: "0x9a68…"
  #   follow_token_file: /etc/axolotl/files/token
  #   rpc_token_file: /etc/axolotl/files/client_token
  settings: {}
  # Each has a claim, which survives `helm uninstall`. Kubernetes refuses to change these values later.
  storage:
    size: 10Gi
    className: ""
  service:
    type: ClusterIP
    annotations: {}
  resources:
    requests: {cpu: 100m, memory: 512Mi}
    limits: {memory: 512Mi}
  podTemplate: {}

networkPolicies:
  enabled: true
