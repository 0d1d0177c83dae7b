{{/* "true" while a restore is being installed. */}}
{{- define "axolotl.restores" -}}
{{- if and .Release.IsInstall (.Values.restore | default dict).source }}true{{ end -}}
{{- end }}

{{/* The prefix and the label `network` of the registry's objects, as JSON. See registry/kubernetes/src/objects.rs. */}}
{{- define "axolotl.names" -}}
{{- $prefix := (include "axolotl.registrySettings" . | fromJson).kubernetes_prefix | default "axolotl-" -}}
{{- toJson (dict "prefix" $prefix "network" (regexReplaceAll "-+$" $prefix "")) -}}
{{- end }}

{{/* Refuses a restore that the values or the namespace do not allow. */}}
{{- define "axolotl.checkRestore" -}}
{{- include "axolotl.checkBackup" (list $ "restore.source" .Values.restore.source) -}}
{{- if include "axolotl.replicas" . | fromJson -}}
{{- fail "restore.source needs a single registry; restore without registry.replicas, registry.etcd and registry.keysSecret, then move the store to a new etcd prefix with registry.etcd.setup=move" -}}
{{- end -}}
{{- $namespace := .Release.Namespace -}}
{{- $claims := lookup "v1" "PersistentVolumeClaim" $namespace "" -}}
{{- /* Tools that only render treat each sync as an install, and delete hooks, which these claims are. */ -}}
{{- if not $claims -}}
{{- fail "restore.source needs `helm install` with access to the cluster; remove it for `helm template` and Argo CD" -}}
{{- end -}}
{{- range (lookup "v1" "Pod" $namespace "").items -}}
{{- $labels := .metadata.labels | default dict -}}
{{- if and (eq (get $labels "app.kubernetes.io/name") "axolotl") (eq (get $labels "app.kubernetes.io/component") "node") -}}
{{- fail (printf "restore.source: the node pod %s exists, and a restore would fork its chain; install without restore.source to continue that chain, or delete its pods" .metadata.name) -}}
{{- end -}}
{{- end -}}
{{- /* The new registry would start the old validators on their claims, and be fenced by the old Lease. */ -}}
{{- $names := include "axolotl.names" . | fromJson -}}
{{- $own := printf "%snode1-data" $names.prefix -}}
{{- $left := list -}}
{{- $existing := list -}}
{{- range $claims.items -}}
{{- $existing = append $existing .metadata.name -}}
{{- $labels := .metadata.labels | default dict -}}
{{- $ofNode := and (hasKey $labels "node") (eq (get $labels "network") $names.network) -}}
{{- $isOwn := eq .metadata.name $own -}}
{{- $isRetry := and $isOwn $ofNode (not (hasKey $labels "store")) -}}
{{- if and (or $ofNode $isOwn) (not $isRetry) }}{{ $left = append $left (print "pvc/" .metadata.name) }}{{ end -}}
{{- end -}}
{{- with lookup "coordination.k8s.io/v1" "Lease" $namespace (print $names.prefix "registry") }}{{ $left = append $left (print "lease/" .metadata.name) }}{{ end -}}
{{- with lookup "v1" "Secret" $namespace (print $names.prefix "registry-backup") }}{{ $left = append $left (print "secret/" .metadata.name) }}{{ end -}}
{{- with $left -}}
{{- fail (printf "restore.source: an earlier chain has left %s; install without restore.source to continue it, or choose a new settings.kubernetes_prefix to restore beside it" (join " " .)) -}}
{{- end -}}
{{- range concat (.Values.restore.disks | default list) (list .Values.filesClaim .Values.registry.storage.existingClaim) | compact -}}
{{- if not (has . $existing) }}{{ fail (printf "the restore needs the claim %s, which is not in the namespace %s" . $namespace) }}{{ end -}}
{{- end -}}
{{- end }}

{{/* A claim that the restore fills, unless it exists. Takes (list $ NAME COMPONENT STORAGE LABELS). */}}
{{- define "axolotl.restoredClaim" -}}
{{- $root := first . -}}
{{- $storage := index . 3 -}}
{{- if not (lookup "v1" "PersistentVolumeClaim" $root.Release.Namespace (index . 1)) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ index . 1 }}
  {{- include "axolotl.metadata" (list $root (index . 2)) | nindent 2 }}
    {{- range $key, $value := last . }}
    {{ $key }}: {{ quote $value }}
    {{- end }}
  annotations:
    helm.sh/hook: pre-install
    helm.sh/hook-weight: "-1"
    {{- /* The default policy would delete an existing claim. */}}
    helm.sh/hook-delete-policy: hook-failed
    helm.sh/resource-policy: keep
    {{- /* With these, the next upgrade adopts the registry's claim. */}}
    meta.helm.sh/release-name: {{ quote $root.Release.Name }}
    meta.helm.sh/release-namespace: {{ quote $root.Release.Namespace }}
spec:
  accessModes: [{{ $storage.accessMode | default "ReadWriteOnce" }}]
  {{- with $storage.className }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests:
      storage: {{ quote $storage.size }}
{{- end }}
{{- end }}
