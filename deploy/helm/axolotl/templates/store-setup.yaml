{{- /*
Replicas refuse an empty prefix, so this Job fills it first. `init` is no upgrade hook: a mistyped prefix must not found a
second chain.
*/ -}}
{{- $replicas := include "axolotl.replicas" . | fromJson -}}
{{- if and $replicas (ne $replicas.setup "none") }}
{{- $moves := eq $replicas.setup "move" }}
{{- $hook := ternary "pre-install" "pre-install,pre-upgrade" (eq $replicas.setup "init") }}
{{- /* A hook runs before the release's own settings exist. */}}
apiVersion: v1
kind: Secret
metadata:
  name: store-setup
  {{- include "axolotl.metadata" (list $ "registry") | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $hook }}
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
type: Opaque
data:
  {{- include "axolotl.settingsData" . | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: store-setup
  {{- include "axolotl.metadata" (list $ "registry") | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $hook }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 2
  template:
    {{- include "axolotl.pod" (list $ "registry" (include "axolotl.settings" . | sha256sum)) | nindent 4 }}
      restartPolicy: Never
      automountServiceAccountToken: false
      containers:
        - name: store-setup
          image: {{ include "axolotl.image" (list $ .Values.images.registry) | quote }}
          imagePullPolicy: IfNotPresent
          args: {{ ternary "[store, move, --to, etcd]" (printf "[store, %s]" $replicas.setup) $moves }}
          env:
            - {name: AXOLOTL_CONFIG, value: /etc/axolotl/settings/axolotl.toml}
            {{- include "axolotl.storeVariables" . | nindent 12 }}
          resources:
            {{- toYaml .Values.registry.resources | nindent 12 }}
          {{- include "axolotl.containerSecurity" . | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            {{- include "axolotl.storeMounts" . | nindent 12 }}
            {{- include "axolotl.settingsMounts" (list $ "*") | nindent 12 }}
      volumes:
        - name: data
          {{- if $moves }}
          persistentVolumeClaim:
            claimName: {{ .Values.registry.storage.existingClaim | default "registry-data" | quote }}
          {{- else }}
          emptyDir: {}
          {{- end }}
        {{- include "axolotl.storeVolumes" . | nindent 8 }}
        {{- include "axolotl.settingsVolumes" (list $ "store-setup" "*") | nindent 8 }}
{{- end }}
