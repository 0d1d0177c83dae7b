apiVersion: apps/v1
kind: Deployment
metadata:
  name: registry
  labels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: registry}
spec:
  replicas: 1
  # Never two: the old one ends before the new one starts.
  strategy:
    type: Recreate
  selector:
    matchLabels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: registry}
  template:
    metadata:
      labels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: registry}
    spec:
      serviceAccountName: registry
      automountServiceAccountToken: true
      # Variables of services (GATEWAY_PORT=tcp://…) would be taken for settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 15
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      # Elsewhere half a minute after its machine was lost, not after five.
      tolerations:
        - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
        - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
      containers:
        - name: registry
          image: axolotl-registry
          imagePullPolicy: IfNotPresent
          env:
            - {name: RUNTIME, value: kubernetes}
            - name: KUBERNETES_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # From node-image.yaml.
            - {name: KUBERNETES_IMAGE, value: axolotl-node}
            # Of each node. KUBERNETES_STORAGE_CLASS names a class; unset, the cluster's default counts.
            # KUBERNETES_STORAGE_LIMIT lets volumes grow.
            - {name: KUBERNETES_STORAGE_SIZE, value: 10Gi}
            # Each node's token names the CA of this port.
            - {name: TLS_PORT, value: "9443"}
            - {name: NODE_REGISTRY_URL, value: "https://registry:9443"}
            # For probes, metrics and the gateway; network-policies.yaml says who reaches the port.
            - {name: INSECURE_HTTP, value: "true"}
            - {name: GENESIS_NODES, value: "4"}
            - {name: LOG_FORMAT, value: json}
          ports:
            - {name: http, containerPort: 9090}
            - {name: https, containerPort: 9443}
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 3
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests: {cpu: 100m, memory: 256Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /data}
      volumes:
        - name: data
          persistentVolumeClaim:
            claimName: registry-data
