{{- if include "axolotl.runsChain" . }}
{{- /* deploy/kubernetes/base/service-account.yaml explains each rule. */ -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: registry
  {{- include "axolotl.metadata" (list $ "registry") | nindent 2 }}
  {{- with .Values.registry.serviceAccountAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: registry
  {{- include "axolotl.metadata" (list $ "registry") | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get, list, create, patch, delete]
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, create, update, delete]
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get, create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, create, update]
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
  {{- include "axolotl.metadata" (list $ "registry") | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: registry
subjects:
  - kind: ServiceAccount
    name: registry
    namespace: {{ .Release.Namespace | quote }}
{{- if .Values.registry.readZones }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: axolotl-machines-{{ .Release.Namespace }}
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: axolotl-machines-{{ .Release.Namespace }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: axolotl-machines-{{ .Release.Namespace }}
subjects:
  - kind: ServiceAccount
    name: registry
    namespace: {{ .Release.Namespace | quote }}
{{- end }}
{{- end }}
