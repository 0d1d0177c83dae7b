{{- /*
Fills the claims of the registry and of one validator before anything else is installed. If that fails, the validator's claim
stays, and keeps a registry from forming a new chain.
*/ -}}
{{- $restore := .Values.restore | default dict -}}
{{- if include "axolotl.restores" . }}
{{- include "axolotl.checkRestore" . }}
{{- $names := include "axolotl.names" . | fromJson }}
{{- $nodeClaim := printf "%snode1-data" $names.prefix }}
{{- $registryClaim := .Values.registry.storage.existingClaim | default "registry-data" }}
{{- include "axolotl.restoredClaim" (list $ $nodeClaim "node" .Values.nodes.storage (dict "network" $names.network "node" "node1")) }}
{{- include "axolotl.restoredClaim" (list $ $registryClaim "registry" .Values.registry.storage dict) }}
---
apiVersion: v1
kind: Secret
metadata:
  name: restore
  {{- include "axolotl.metadata" (list $ "restore") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-install
    helm.sh/hook-weight: "-1"
    {{- /* Not hook-succeeded: a Job that outlasts Helm's timeout still needs it. */}}
    helm.sh/hook-delete-policy: before-hook-creation
type: Opaque
data:
  {{- include "axolotl.settingsData" . | nindent 2 }}
  {{- with $restore.approvals }}
  restart.json: {{ b64enc . }}
  {{- end }}
{{- /* The registry's account does not exist yet, and has rights that the Job does not need. */}}
{{- with .Values.registry.serviceAccountAnnotations }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: restore
  {{- include "axolotl.metadata" (list $ "restore") | nindent 2 }}
  annotations:
    {{- toYaml . | nindent 4 }}
    helm.sh/hook: pre-install
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation
automountServiceAccountToken: false
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: restore
  {{- include "axolotl.metadata" (list $ "restore") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-install
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  {{- /* Most failures need a person. */}}
  backoffLimit: 0
  template:
    {{- include "axolotl.pod" (list $ "restore" (include "axolotl.settings" . | sha256sum)) | nindent 4 }}
      restartPolicy: Never
      automountServiceAccountToken: false
      containers:
        - name: restore
          image: {{ include "axolotl.image" (list $ .Values.images.registry) | quote }}
          imagePullPolicy: IfNotPresent
          command: [/bin/axolotl, restore]
          args:
            - {{ quote $restore.source }}
            - --claims=/claims
            {{- range $flag, $number := pick $restore "height" "timeline" }}
            {{- if not (kindIs "invalid" $number) }}
            - --{{ $flag }}={{ int64 $number }}
            {{- end }}
            {{- end }}
            {{- range $restore.disks }}
            - --disk=/disks/{{ . }}
            {{- end }}
            {{- if $restore.oldSiteIsOff }}
            - --old-site-is-off
            {{- end }}
            {{- if $restore.acceptDataLoss }}
            - --accept-data-loss
            {{- end }}
            {{- if $restore.approvals }}
            - --approvals=/etc/axolotl/settings/restart.json
            {{- end }}
          env:
            - {name: AXOLOTL_CONFIG, value: /etc/axolotl/settings/axolotl.toml}
            {{- with include "axolotl.without" (include "axolotl.registrySettings" . | fromJson) }}
            - {name: WITHOUT, value: {{ quote . }}}
            {{- end }}
            - {name: SPARE_NODES, value: {{ .Values.nodes.spares | default 0 | int | quote }}}
            {{- /* The image has no home directory. */}}
            - {name: HOME, value: /tmp}
          {{- /* It may have two chains open: the backup's and a surviving disk's. */}}
          {{- $memory := dict "memory" (print (regexFind "^[0-9]+" .Values.nodes.memory | atoi | mul 2) (regexFind "[A-Za-z]+" .Values.nodes.memory)) }}
          resources:
            {{- mergeOverwrite (deepCopy (.Values.registry.resources | default dict)) (dict "requests" $memory "limits" $memory) | toYaml | nindent 12 }}
          {{- include "axolotl.containerSecurity" . | nindent 10 }}
          volumeMounts:
            - {name: node, mountPath: /claims/node1}
            - {name: registry, mountPath: /claims/registry}
            - {name: tmp, mountPath: /tmp}
            {{- range $number, $claim := $restore.disks }}
            - {name: disk-{{ $number }}, mountPath: /disks/{{ $claim }}}
            {{- end }}
            {{- if .Values.filesClaim }}
            - {name: files-claim, mountPath: /mnt/files, readOnly: true}
            {{- end }}
            {{- include "axolotl.settingsMounts" (list $ "*") | nindent 12 }}
      volumes:
        - {name: node, persistentVolumeClaim: {claimName: {{ quote $nodeClaim }}}}
        - {name: registry, persistentVolumeClaim: {claimName: {{ quote $registryClaim }}}}
        - {name: tmp, emptyDir: {}}
        {{- range $number, $claim := $restore.disks }}
        - {name: disk-{{ $number }}, persistentVolumeClaim: {claimName: {{ quote $claim }}}}
        {{- end }}
        {{- with .Values.filesClaim }}
        - {name: files-claim, persistentVolumeClaim: {claimName: {{ quote . }}}}
        {{- end }}
        {{- include "axolotl.settingsVolumes" (list $ "restore" "*") | nindent 8 }}
{{- else if $restore.source }}
{{- /* Helm lets an upgrade follow a failed install, and skips the hook. */}}
{{- if and (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "") (not (lookup "v1" "Service" .Release.Namespace "registry")) }}
{{- fail "restore.source: the install has failed, and an upgrade restores nothing; read `kubectl logs job/restore`, run `helm uninstall`, and install again" }}
{{- end }}
{{- else if and .Release.IsInstall (values $restore | compact) }}
{{- fail "restore.source is empty, so this would form a new chain; name the backup, or remove the other restore values" }}
{{- end }}
