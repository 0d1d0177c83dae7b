# What the registry may do: in this namespace alone, and nothing of the cluster. Nodes and gateway have no account.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: registry
  labels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: registry}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: registry
  labels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: registry}
rules:
  # Nodes.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch, create, patch, delete]
  # Its own stops keep to the disruption budget.
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  # Their data, and the tokens that admit them. `patch` expands volumes, up to KUBERNETES_STORAGE_LIMIT.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get, list, create, patch, delete]
  # `get` is for the registry's own back-up. Who may create pods can read every secret of the namespace anyway.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, create, update, delete]
  # The owner of the pods: without one `kubectl drain` refuses.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get, create]
  # One registry signs at a time.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, create, update]
  # No drain takes the quorum.
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [create, patch]
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: registry
  labels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: registry}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: registry
subjects:
  - kind: ServiceAccount
    name: registry
    namespace: axolotl
