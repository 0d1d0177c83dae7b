# The chain on the cluster of the tests: images that are there already, volumes that follow their pod, and addresses in place of
# names, since the cluster has no DNS server.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: axolotl
resources:
  - ../../../deploy/kubernetes/base
images:
  - {name: axolotl-node, newTag: test}
  - {name: axolotl-registry, newTag: test}
patches:
  # Kubernetes allocates the first 16 addresses of the service range last, so this one is free.
  - target: {kind: Service, name: registry}
    patch: |
      - {op: add, path: /spec/clusterIP, value: 10.214.0.9}
  - target: {kind: Deployment, name: gateway}
    patch: |
      apiVersion: apps/v1
      kind: Deployment
      metadata: {name: gateway}
      spec:
        template:
          spec:
            containers:
              - name: gateway
                env:
                  - {name: REGISTRY_URL, value: "http://10.214.0.9:9090"}
  - target: {kind: Deployment, name: registry}
    patch: |
      apiVersion: apps/v1
      kind: Deployment
      metadata: {name: registry}
      spec:
        template:
          spec:
            containers:
              - name: registry
                env:
                  - {name: KUBERNETES_IMAGE, value: "axolotl-node:test"}
                  - {name: KUBERNETES_STORAGE_CLASS, value: moving}
                  - {name: NODE_REGISTRY_URL, value: "https://10.214.0.9:9443"}
                  # Shorter than a long run, in which pods and volumes of replaced nodes would pile up.
                  - {name: KEEP_REPLACED, value: 3m}
