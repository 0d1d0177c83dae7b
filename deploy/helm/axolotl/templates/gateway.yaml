{{- if include "axolotl.runsChain" . }}
{{- $scheme := include "axolotl.gatewayScheme" . -}}
{{- $files := include "axolotl.gatewayFiles" . -}}
{{- $keys := list "kubernetes.io/hostname" -}}
{{- if .Values.registry.readZones }}{{ $keys = append $keys "topology.kubernetes.io/zone" }}{{ end -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: gateway
  {{- include "axolotl.metadata" (list $ "gateway") | nindent 2 }}
spec:
  replicas: {{ int .Values.gateway.replicas }}
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: gateway}
  template:
    {{- include "axolotl.pod" (list $ "gateway" (include "axolotl.settings" . | sha256sum)) | nindent 4 }}
      automountServiceAccountToken: false
      topologySpreadConstraints:
        {{- range $keys }}
        - maxSkew: 1
          topologyKey: {{ . }}
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: axolotl, app.kubernetes.io/component: gateway}
        {{- end }}
      containers:
        - name: gateway
          image: {{ include "axolotl.image" (list $ .Values.images.node) | quote }}
          imagePullPolicy: IfNotPresent
          args: [gateway]
          {{- /* Each variable needs an entry in axolotl.ownSettings. */}}
          env:
            - {name: AXOLOTL_CONFIG, value: /etc/axolotl/settings/axolotl.toml}
            {{- with include "axolotl.without" (include "axolotl.roleSettings" (list $ "gateway") | fromJson) }}
            - {name: WITHOUT, value: {{ quote . }}}
            {{- end }}
            - {name: REGISTRY_URL, value: "{{ include "axolotl.registryUrls" (list $ "http" 9090) }}"}
            - {name: GATEWAY_DATA_DIR, value: /data}
            {{- /* `helm upgrade --reuse-values` from an earlier chart has no such value. */}}
            {{- if hasKey .Values.gateway "stopDelaySeconds" }}
            - {name: GATEWAY_STOP_DELAY, value: "{{ int .Values.gateway.stopDelaySeconds }}s"}
            {{- end }}
            {{- if .Values.ipv6 }}
            - {name: BIND_ADDR, value: "::"}
            {{- end }}
          ports:
            - {name: json-rpc, containerPort: 8545}
          readinessProbe:
            httpGet: {path: /readyz, port: json-rpc, scheme: {{ $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 3
          livenessProbe:
            httpGet: {path: /livez, port: json-rpc, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            {{- toYaml .Values.gateway.resources | nindent 12 }}
          {{- include "axolotl.containerSecurity" . | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            {{- if .Values.gateway.historyClaim }}
            - {name: history, mountPath: /history, readOnly: true}
            {{- end }}
            {{- include "axolotl.settingsMounts" (list $ $files) | nindent 12 }}
      volumes:
        - {name: data, emptyDir: {}}
        {{- with .Values.gateway.historyClaim }}
        - {name: history, persistentVolumeClaim: {claimName: {{ . | quote }}, readOnly: true}}
        {{- end }}
        {{- include "axolotl.settingsVolumes" (list $ "settings" $files) | nindent 8 }}
{{- end }}
