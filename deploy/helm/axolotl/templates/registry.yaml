{{- if include "axolotl.runsChain" . }}
{{- $checksum := print (include "axolotl.settings" .) (include "axolotl.templates" .) | sha256sum -}}
{{- $replicas := include "axolotl.replicas" . | fromJson -}}
apiVersion: apps/v1
kind: {{ if $replicas }}StatefulSet{{ else }}Deployment{{ end }}
metadata:
  name: registry
  {{- include "axolotl.metadata" (list $ "registry") | nindent 2 }}
spec:
  {{- if $replicas }}
  replicas: {{ int $replicas.count }}
  serviceName: registry-replicas
  {{- /* No replica waits for one that is unready, or on a lost host. */}}
  podManagementPolicy: Parallel
  {{- /* The template is immutable, so its labels are only those that never change. */}}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: registry}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.registry.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.registry.storage.size | quote }}
  {{- else }}
  replicas: 1
  strategy:
    type: Recreate
  {{- end }}
  selector:
    matchLabels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: registry}
  template:
    {{- include "axolotl.pod" (list $ "registry" $checksum) | nindent 4 }}
      serviceAccountName: registry
      automountServiceAccountToken: true
      {{- if $replicas }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: registry}
        {{- if .Values.registry.readZones }}
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: registry}
        {{- end }}
      {{- end }}
      containers:
        - name: registry
          image: {{ include "axolotl.image" (list $ .Values.images.registry) | quote }}
          imagePullPolicy: IfNotPresent
          {{- /* Each variable needs an entry in axolotl.ownSettings. */}}
          env:
            - {name: AXOLOTL_CONFIG, value: /etc/axolotl/settings/axolotl.toml}
            {{- with include "axolotl.without" (include "axolotl.registrySettings" . | fromJson) }}
            - {name: WITHOUT, value: {{ quote . }}}
            {{- end }}
            - {name: RUNTIME, value: kubernetes}
            - name: KUBERNETES_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - {name: KUBERNETES_IMAGE, value: {{ include "axolotl.image" (list $ .Values.images.node) | quote }}}
            - {name: SPARE_NODES, value: {{ .Values.nodes.spares | default 0 | int | quote }}}
            - {name: KUBERNETES_NODE_MEMORY, value: {{ quote .Values.nodes.memory }}}
            - {name: KUBERNETES_STORAGE_SIZE, value: {{ quote .Values.nodes.storage.size }}}
            - {name: KUBERNETES_ACCESS_MODE, value: {{ .Values.nodes.storage.accessMode }}}
            {{- with .Values.nodes.storage.limit }}
            - {name: KUBERNETES_STORAGE_LIMIT, value: {{ quote . }}}
            {{- end }}
            {{- with .Values.nodes.storage.className }}
            - {name: KUBERNETES_STORAGE_CLASS, value: {{ quote . }}}
            {{- end }}
            - {name: KUBERNETES_POD_TEMPLATE_FILE, value: /etc/axolotl/templates/pod.json}
            {{- if .Values.genesis }}
            - {name: GENESIS_TEMPLATE_FILE, value: /etc/axolotl/templates/genesis.json}
            {{- end }}
            {{- if .Values.assignedUserIds }}
            - {name: KUBERNETES_ASSIGNED_USER_IDS, value: "true"}
            {{- end }}
            {{- if .Values.ipv6 }}
            - {name: BIND_ADDR, value: "::"}
            - {name: TLS_BIND_ADDR, value: "::"}
            {{- end }}
            - {name: TLS_PORT, value: "9443"}
            - {name: NODE_REGISTRY_URL, value: "{{ include "axolotl.registryUrls" (list $ "https" 9443) }}"}
            {{- /* For probes, metrics and the gateway. */}}
            - {name: INSECURE_HTTP, value: "true"}
            {{- if $replicas }}
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - {name: REPLICA_URL, value: "https://{{ include "axolotl.replicaHost" (list $ "$(POD_NAME)") }}:9443"}
            {{- include "axolotl.storeVariables" . | nindent 12 }}
            {{- end }}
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
            {{- toYaml .Values.registry.resources | nindent 12 }}
          {{- include "axolotl.containerSecurity" . | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: templates, mountPath: /etc/axolotl/templates, readOnly: true}
            {{- if .Values.filesClaim }}
            - {name: files-claim, mountPath: /mnt/files}
            {{- end }}
            {{- include "axolotl.settingsMounts" (list $ "*") | nindent 12 }}
            {{- if $replicas }}
            {{- include "axolotl.storeMounts" . | nindent 12 }}
            {{- end }}
      volumes:
        {{- if $replicas }}
        {{- include "axolotl.storeVolumes" . | nindent 8 }}
        {{- else }}
        - name: data
          persistentVolumeClaim:
            claimName: {{ .Values.registry.storage.existingClaim | default "registry-data" | quote }}
        {{- end }}
        - name: templates
          secret: {secretName: registry-templates, defaultMode: 288}
        {{- with .Values.filesClaim }}
        - {name: files-claim, persistentVolumeClaim: {claimName: {{ quote . }}}}
        {{- end }}
        {{- include "axolotl.settingsVolumes" (list $ "settings" "*") | nindent 8 }}
{{- end }}
