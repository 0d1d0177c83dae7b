{{/* Namespace and labels of an object. Takes (list $ COMPONENT). */}}
{{- define "axolotl.metadata" -}}
{{- $root := first . -}}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  app.kubernetes.io/name: axolotl
  app.kubernetes.io/component: {{ last . }}
  app.kubernetes.io/instance: {{ $root.Release.Name | quote }}
  app.kubernetes.io/managed-by: {{ $root.Release.Service }}
{{- end }}

{{/* An image reference. Takes (list $ IMAGE). */}}
{{- define "axolotl.image" -}}
{{- $image := last . -}}
{{- if $image.digest -}}
{{ $image.repository }}@{{ $image.digest }}
{{- else -}}
{{ $image.repository }}:{{ $image.tag | default (first .).Chart.AppVersion }}
{{- end -}}
{{- end }}

{{/* The registry's host in URLs. */}}
{{- define "axolotl.registryHost" -}}
{{- $host := .Values.registry.service.clusterIP | default "registry" -}}
{{- ternary (printf "[%s]" $host) $host (contains ":" $host) -}}
{{- end }}

{{/* HTTP or HTTPS. The gateway's table overrides a top-level key. */}}
{{- define "axolotl.gatewayScheme" -}}
{{- $settings := .Values.settings | default dict -}}
{{- $certificate := dig "gateway" "tls_cert_file" nil $settings -}}
{{- if kindIs "invalid" $certificate }}{{ $certificate = $settings.tls_cert_file }}{{ end -}}
{{- if $certificate }}HTTPS{{ else }}HTTP{{ end -}}
{{- end }}

{{/* A role's pod template with the common pull secrets, as JSON. Takes (list $ TEMPLATE). */}}
{{- define "axolotl.podTemplate" -}}
{{- $template := deepCopy (last . | default dict) -}}
{{- $spec := $template.spec | default dict -}}
{{- with concat ((first .).Values.imagePullSecrets | default list) ($spec.imagePullSecrets | default list) -}}
{{- $_ := set $spec "imagePullSecrets" (uniq .) -}}
{{- end -}}
{{- toJson (dict "metadata" ($template.metadata | default dict) "spec" $spec) -}}
{{- end }}

{{/* Metadata and the common part of the spec of a workload's pods. Takes (list $ COMPONENT CHECKSUM). */}}
{{- define "axolotl.pod" -}}
{{- $root := first . -}}
{{- $component := index . 1 -}}
{{- /* A restore binds a validator's volume, so it runs where nodes do. */ -}}
{{- $role := get (dict "restore" "nodes" "follower" "followers") $component | default $component -}}
{{- $template := include "axolotl.podTemplate" (list $root (get $root.Values $role).podTemplate) | fromJson -}}
{{- if and (eq $component "restore") $root.Values.registry.serviceAccountAnnotations -}}
{{- $_ := set $template.spec "serviceAccountName" "restore" -}}
{{- end -}}
{{- $own := dict
  "labels" (dict "app.kubernetes.io/name" "axolotl" "app.kubernetes.io/component" $component)
  "annotations" (dict "checksum/settings" (last .)) -}}
{{- range $field, $given := $template.metadata -}}
{{- range $key, $value := $given -}}
{{- if hasKey (get $own $field) $key -}}
{{- fail (printf "%s.podTemplate.metadata.%s: %s is set by the chart; use another key" $role $field $key) -}}
{{- end -}}
{{- $_ := set (get $own $field) $key $value -}}
{{- end -}}
{{- end -}}
metadata:
  {{- toYaml $own | nindent 2 }}
spec:
  {{- with omit $template.spec "tolerations" }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  {{- /* The first toleration that matches applies, so the user's come before the defaults. */}}
  tolerations:
    {{- with $template.spec.tolerations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
    - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
    - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
  {{- /* Service variables such as GATEWAY_PORT=tcp://… would be read as settings. */}}
  enableServiceLinks: false
  terminationGracePeriodSeconds: {{ if eq $component "gateway" }}{{ max 15 (add 10 (int $root.Values.gateway.stopDelaySeconds)) }}{{ else }}15{{ end }}
  securityContext:
    runAsNonRoot: true
    {{- if not $root.Values.assignedUserIds }}
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    {{- end }}
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile:
      type: RuntimeDefault
{{- end }}

{{- define "axolotl.containerSecurity" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{/*
Takes (list $ SECRET FILES). FILES names the pod's keys of filesSecret, or is "*" for all. Pods that face clients must not get
all: the backup's password and credentials open the archive, which holds the authority key.
*/}}
{{- define "axolotl.settingsVolumes" -}}
{{- $files := last . -}}
- name: settings
  secret: {secretName: {{ index . 1 }}, defaultMode: 288}
{{- with and $files (first .).Values.filesSecret }}
- name: files
  secret:
    secretName: {{ quote . }}
    defaultMode: 288
    {{- if ne $files "*" }}
    items:
      {{- range splitList " " $files }}
      - {key: {{ quote . }}, path: {{ quote . }}}
      {{- end }}
    {{- end }}
{{- end }}
{{- end }}

{{/* Takes (list $ FILES). */}}
{{- define "axolotl.settingsMounts" -}}
- {name: settings, mountPath: /etc/axolotl/settings, readOnly: true}
{{- if and (last .) (first .).Values.filesSecret }}
- {name: files, mountPath: /etc/axolotl/files, readOnly: true}
{{- end }}
{{- end }}
