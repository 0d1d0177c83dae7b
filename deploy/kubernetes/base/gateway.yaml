apiVersion: apps/v1
kind: Deployment
metadata:
  name: gateway
  labels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: gateway}
spec:
  replicas: 2
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: gateway}
  template:
    metadata:
      labels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: gateway}
    spec:
      automountServiceAccountToken: false
      # GATEWAY_PORT=tcp://… of its own service would be taken for its setting.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 15
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      tolerations:
        - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
        - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: gateway}
      volumes:
        # The pinned genesis hash and node list. They survive a container restart; a new pod asks the registry.
        - {name: data, emptyDir: {}}
      containers:
        - name: gateway
          image: axolotl-node
          imagePullPolicy: IfNotPresent
          args: [gateway]
          env:
            - {name: REGISTRY_URL, value: "http://registry:9090"}
            - {name: LOG_FORMAT, value: json}
            - {name: GATEWAY_DATA_DIR, value: /data}
          volumeMounts:
            - {name: data, mountPath: /data}
          ports:
            - {name: json-rpc, containerPort: 8545}
          readinessProbe:
            httpGet: {path: /readyz, port: json-rpc}
            periodSeconds: 5
            timeoutSeconds: 3
          livenessProbe:
            httpGet: {path: /livez, port: json-rpc}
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
