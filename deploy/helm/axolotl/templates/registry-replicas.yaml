{{- $replicas := include "axolotl.replicas" . | fromJson -}}
{{- if $replicas }}
apiVersion: v1
kind: Service
metadata:
  name: registry-replicas
  {{- include "axolotl.metadata" (list $ "registry") | nindent 2 }}
spec:
  clusterIP: None
  selector: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: registry}
  {{- /* The active replica becomes ready only after the nodes have registered. */}}
  publishNotReadyAddresses: true
  ports:
    - {name: http, port: 9090, targetPort: http}
    - {name: https, port: 9443, targetPort: https}
{{- if gt (int $replicas.count) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: registry
  {{- include "axolotl.metadata" (list $ "registry") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: registry}
{{- end }}
{{- end }}
