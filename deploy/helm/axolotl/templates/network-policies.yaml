{{- if and .Values.networkPolicies.enabled (include "axolotl.runsChain" .) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: registry
  {{- include "axolotl.metadata" (list $ "registry") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: registry}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: axolotl}
      ports:
        - {protocol: TCP, port: 9090}
        - {protocol: TCP, port: 9443}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: nodes
  {{- include "axolotl.metadata" (list $ "node") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: node}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: node}
      ports:
        - {protocol: TCP, port: 50051}
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: registry}
      ports:
        - {protocol: TCP, port: 8080}
        - {protocol: TCP, port: 8545}
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: gateway}
      ports:
        - {protocol: TCP, port: 8545}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: gateway
  {{- include "axolotl.metadata" (list $ "gateway") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: gateway}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {protocol: TCP, port: 8545}
{{- end }}
