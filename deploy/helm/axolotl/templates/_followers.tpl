{{/* "true" unless the release has only followers. */}}
{{- define "axolotl.runsChain" -}}
{{- if not (.Values.followers | default dict).only }}true{{ end -}}
{{- end }}

{{/*
The values of followers as JSON, checked, with the settings that they inherit; {} if the release has none. Followers that are scaled
to zero keep their objects. `helm upgrade --reuse-values` does not add the defaults of a newer chart, so they are repeated here.
*/}}
{{- define "axolotl.followers" -}}
{{- $given := .Values.followers | default dict -}}
{{- if or $given.replicas $given.only $given.settings -}}
{{- $defaults := dict
  "replicas" 0
  "storage" (dict "size" "10Gi")
  "service" (dict "type" "ClusterIP")
  "resources" (dict "requests" (dict "cpu" "100m" "memory" "512Mi") "limits" (dict "memory" "512Mi")) -}}
{{- $followers := mergeOverwrite $defaults (deepCopy $given) -}}

{{- /* A follower refuses to start with a budget or peers, and the probes and the Service rely on its ports. */ -}}
{{- $unusable := list "bootstrap_peers" "data_budget" "http_port" "rpc_port" -}}
{{- $settings := omit (.Values.settings | default dict) "registry" "gateway" "node" -}}
{{- range $unusable }}{{ $_ := unset $settings . }}{{ end -}}
{{- range $key, $value := $given.settings -}}
{{- if has $key $unusable -}}
{{- fail (printf "followers.settings.%s does not apply to the chart's followers; remove it" $key) -}}
{{- else if not (kindIs "invalid" $value) -}}
{{- $_ := set $settings $key $value -}}
{{- end -}}
{{- end -}}

{{- include "axolotl.checkFollowerSettings" $settings -}}
{{- if $given.only }}{{ include "axolotl.checkNoChain" . }}{{ end -}}
{{- toJson (set $followers "settings" $settings) -}}
{{- else -}}
{}
{{- end -}}
{{- end }}

{{/* Refuses settings with which a follower would not start. */}}
{{- define "axolotl.checkFollowerSettings" -}}
{{- if not .follow -}}
{{- fail "followers.settings.follow is not set; give the JSON-RPC URLs of the upstreams" -}}
{{- else if not (or .genesis_hash .genesis_file .trusted_block) -}}
{{- fail "followers.settings.genesis_hash is not set, so an upstream could serve any chain; ask the chain's operator for the hash" -}}
{{- end -}}
{{- end }}

{{/* Refuses followers.only where it would ignore the values of a chain, or delete the registry of a running one. */}}
{{- define "axolotl.checkNoChain" -}}
{{- $ofChain := dict
  "genesis" .Values.genesis
  "registry.etcd.endpoints" (.Values.registry.etcd | default dict).endpoints
  "restore.source" (.Values.restore | default dict).source -}}
{{- range $name, $value := $ofChain -}}
{{- if $value }}{{ fail (printf "followers.only installs no chain, but %s is set; remove one of them" $name) }}{{ end -}}
{{- end -}}
{{- $registry := lookup "v1" "Service" .Release.Namespace "registry" -}}
{{- if eq (dig "metadata" "labels" "app.kubernetes.io/name" "" $registry) "axolotl" -}}
{{- fail "followers.only: this namespace runs a chain, which would lose its registry and gateway; remove the value, or use another namespace" -}}
{{- end -}}
{{- end }}
