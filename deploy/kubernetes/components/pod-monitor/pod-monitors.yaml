# Ports by number: they need not be declared by the pods.
# On a real chain, give each endpoint the read token. The chart's is: authorization: {credentials: {name: settings, key: read_token}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: nodes
  namespace: axolotl
  labels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: node}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: node}
  podMetricsEndpoints:
    - {portNumber: 8080, path: /metrics, interval: 15s}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: registry
  namespace: axolotl
  labels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: registry}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: registry}
  podMetricsEndpoints:
    - {portNumber: 9090, path: /metrics, interval: 15s}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: gateway
  namespace: axolotl
  labels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: gateway}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: gateway}
  podMetricsEndpoints:
    - {portNumber: 8545, path: /metrics, interval: 15s}
---
# Only the Helm chart runs followers.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: followers
  namespace: axolotl
  labels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: follower}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: follower}
  podMetricsEndpoints:
    - {portNumber: 8080, path: /metrics, interval: 15s}
