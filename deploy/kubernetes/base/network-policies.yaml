# Who may call whom. They count where the cluster's network enforces policies; probes of the kubelet always pass.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: registry
  labels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: registry}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: registry}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: axolotl}
      ports:
        # The gateway, and nodes that were started when there was no other port.
        - {protocol: TCP, port: 9090}
        - {protocol: TCP, port: 9443}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: nodes
  labels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: node}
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
        # Backups.
        - {protocol: TCP, port: 8545}
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: gateway}
      ports:
        - {protocol: TCP, port: 8545}
---
# Clients may come from anywhere.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: gateway
  labels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: gateway}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: gateway}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {protocol: TCP, port: 8545}
