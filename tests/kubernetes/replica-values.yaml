# Registry replicas on volumes that are tied to their hosts, as on k3s. No zone is known.
images:
  node: {tag: test}
  registry: {tag: test}
nodes:
  spares: 1
  storage: {className: tied}
registry:
  replicas: 3
  keysSecret: registry-keys
  storage: {className: tied}
  etcd:
    endpoints: ["10.213.8.250:2479"]
gateway:
  replicas: 2
