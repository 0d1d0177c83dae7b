{{- $followers := include "axolotl.followers" . | fromJson -}}
{{- if $followers }}
{{- $settings := include "axolotl.tomlTable" (list $ "followers.settings" $followers.settings) }}
{{- $files := include "axolotl.followerFiles" (list $ $followers.settings) }}
{{- include "axolotl.checkFollowerAccess" (list $ $followers.settings) }}
apiVersion: v1
kind: Secret
metadata:
  name: follower-settings
  {{- include "axolotl.metadata" (list $ "follower") | nindent 2 }}
type: Opaque
data:
  axolotl.toml: {{ b64enc $settings | quote }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: followers
  {{- include "axolotl.metadata" (list $ "follower") | nindent 2 }}
spec:
  replicas: {{ int $followers.replicas }}
  serviceName: followers
  {{- /* No follower waits for another to catch up. */}}
  podManagementPolicy: Parallel
  {{- /* The template is immutable, so its labels are only those that never change. */}}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: follower}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $followers.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $followers.storage.size | quote }}
  selector:
    matchLabels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: follower}
  template:
    {{- include "axolotl.pod" (list $ "follower" (sha256sum $settings)) | nindent 4 }}
      automountServiceAccountToken: false
      topologySpreadConstraints:
        {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
        - maxSkew: 1
          topologyKey: {{ . }}
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: follower}
        {{- end }}
      containers:
        - name: follower
          image: {{ include "axolotl.image" (list $ .Values.images.node) | quote }}
          imagePullPolicy: IfNotPresent
          args: [node]
          {{- /* Each variable needs an entry in axolotl.ownSettings. */}}
          env:
            - {name: AXOLOTL_CONFIG, value: /etc/axolotl/settings/axolotl.toml}
            {{- with include "axolotl.without" $followers.settings }}
            - {name: WITHOUT, value: {{ quote . }}}
            {{- end }}
            {{- if .Values.ipv6 }}
            - {name: BIND_ADDR, value: "::"}
            {{- end }}
          ports:
            - {name: http, containerPort: 8080}
            - {name: json-rpc, containerPort: 8545}
          {{- /* Opening a large store can take long, and a restart would only begin it again. */}}
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 1800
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
            {{- toYaml $followers.resources | nindent 12 }}
          {{- include "axolotl.containerSecurity" . | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            {{- include "axolotl.settingsMounts" (list $ $files) | nindent 12 }}
      volumes:
        {{- include "axolotl.settingsVolumes" (list $ "follower-settings" $files) | nindent 8 }}
---
apiVersion: v1
kind: Service
metadata:
  name: followers
  {{- include "axolotl.metadata" (list $ "follower") | nindent 2 }}
  {{- with $followers.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $followers.service.type }}
  selector: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: follower}
  {{- /* A client's filters live in one follower. */}}
  sessionAffinity: ClientIP
  ports:
    - {name: json-rpc, port: 8545, targetPort: json-rpc}
{{- if .Values.networkPolicies.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: followers
  {{- include "axolotl.metadata" (list $ "follower") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: follower}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {protocol: TCP, port: 8545}
{{- end }}
{{- end }}
