{{- if include "axolotl.runsChain" . }}
apiVersion: v1
kind: Service
metadata:
  name: registry
  {{- include "axolotl.metadata" (list $ "registry") | nindent 2 }}
spec:
  {{- with .Values.registry.service.clusterIP }}
  clusterIP: {{ quote . }}
  {{- end }}
  selector: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: registry}
  {{- /* The registry becomes ready only after the nodes have registered. */}}
  publishNotReadyAddresses: true
  ports:
    - {name: http, port: 9090, targetPort: http}
    - {name: https, port: 9443, targetPort: https}
---
apiVersion: v1
kind: Service
metadata:
  name: gateway
  {{- include "axolotl.metadata" (list $ "gateway") | nindent 2 }}
  {{- with .Values.gateway.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.gateway.service.type }}
  selector: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: gateway}
  {{- /* A client's filters and pending transactions live in one gateway. */}}
  sessionAffinity: ClientIP
  ports:
    - {name: json-rpc, port: 8545, targetPort: json-rpc}
---
apiVersion: v1
kind: Service
metadata:
  name: nodes
  {{- include "axolotl.metadata" (list $ "node") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: node}
  ports:
    - {name: libp2p, port: 50051}
    - {name: http, port: 8080}
    - {name: json-rpc, port: 8545}
{{- end }}
