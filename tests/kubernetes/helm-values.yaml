# The chart on the test cluster, which has the images already. With a fixed address it needs no DNS.
images:
  node: {tag: test}
  registry: {tag: test}
imagePullSecrets: [{name: pull}]
filesSecret: files
settings:
  recovery_trust: byzantine
  rpc_token_file: /etc/axolotl/files/token
  tls_cert_file: /etc/axolotl/files/cert.pem
  tls_key_file: /etc/axolotl/files/key.pem
nodes:
  storage: {className: moving}
  podTemplate:
    metadata:
      labels: {team: payments}
      annotations: {owner: ops}
    spec:
      nodeSelector: {topology.kubernetes.io/region: here}
      tolerations: [{key: dedicated, operator: Exists}]
      priorityClassName: chain
registry:
  readZones: true
  storage: {className: moving}
  service: {clusterIP: 10.214.0.9}
gateway:
  replicas: 1
