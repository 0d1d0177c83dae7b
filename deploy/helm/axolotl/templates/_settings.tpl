{{/*
Settings that the Deployments or the images set as variables, each with the value that controls it. Variables override the
settings file, so these keys would have no effect there. The unconditional ones are generated from the `Chart` marks of the settings.
*/}}
{{- define "axolotl.ownSettings" -}}
axolotl_config: ""
bind_addr: ipv6
data_dir: ""
gateway_data_dir: ""
gateway_port: ""
insecure_http: ""
join_token_file: ""
kubernetes_access_mode: nodes.storage.accessMode
kubernetes_assigned_user_ids: assignedUserIds
kubernetes_image: images.node
kubernetes_namespace: --namespace
kubernetes_node_memory: nodes.memory
kubernetes_pod_template_file: nodes.podTemplate
kubernetes_storage_class: nodes.storage.className
kubernetes_storage_limit: nodes.storage.limit
kubernetes_storage_size: nodes.storage.size
node_registry_url: registry.service.clusterIP
port: ""
registry_url: registry.service.clusterIP
replica_url: registry.replicas
runtime: ""
spare_nodes: nodes.spares
store_ca_file: registry.etcd.tlsSecret
store_cert_file: registry.etcd.tlsSecret
store_key_file: registry.etcd.tlsSecret
store_url: registry.etcd
tls_port: ""
{{- if .Values.registry.keysSecret }}
admin_token_file: registry.keysSecret
authority_key_file: registry.keysSecret
{{- end }}
{{- if hasKey .Values.gateway "stopDelaySeconds" }}
gateway_stop_delay: gateway.stopDelaySeconds
{{- end }}
{{- if .Values.ipv6 }}
tls_bind_addr: ""
{{- end }}
{{- if .Values.genesis }}
genesis_template_file: genesis
{{- end }}
{{- end }}

{{/* A TOML value. Helm reads numbers as floats: whole ones become integers, others strings. Takes (list PATH VALUE). */}}
{{- define "axolotl.tomlValue" -}}
{{- $path := first . -}}
{{- $value := last . -}}
{{- $json := toJson $value -}}
{{- if kindIs "slice" $value -}}
{{- $items := list -}}
{{- range $value }}{{ $items = append $items (include "axolotl.tomlValue" (list $path .)) }}{{ end -}}
[{{ join ", " $items }}]
{{- else if and (kindIs "float64" $value) (regexMatch "^-?[0-9]{16}|e\\+" $json) -}}
{{- fail (printf "%s: Helm rounds numbers of this size; put the value in quotes" $path) -}}
{{- else if regexMatch "^-?[0-9]+[.e]" $json -}}
{{ quote $json }}
{{- else -}}
{{ $json }}
{{- end -}}
{{- end }}

{{/* The keys of one TOML table. Takes (list $ PATH TABLE). */}}
{{- define "axolotl.tomlTable" -}}
{{- $root := first . -}}
{{- $own := include "axolotl.ownSettings" $root | fromYaml -}}
{{- range $key, $value := omit (last . | default dict) "without" -}}
{{- if not (kindIs "invalid" $value) -}}
{{- $path := printf "%s.%s" (index $ 1) $key -}}
{{- if get $own $key -}}
{{- fail (printf "%s is set by the chart; remove it and use %s" $path (get $own $key)) -}}
{{- else if hasKey $own $key -}}
{{- fail (printf "%s is set by the chart; remove it" $path) -}}
{{- else if and (hasPrefix "/etc/axolotl/files/" (toString $value)) (not $root.Values.filesSecret) -}}
{{- fail (printf "%s names a file in /etc/axolotl/files; set filesSecret to the Secret that holds it" $path) -}}
{{- else if eq $key "backup_url" -}}
{{- include "axolotl.checkBackup" (list $root $path $value) -}}
{{- else if and (hasPrefix "/mnt/files/" (toString $value)) (not $root.Values.filesClaim) -}}
{{- fail (printf "%s names a file in /mnt/files; set filesClaim to the claim that holds it" $path) -}}
{{- end -}}
{{- printf "%s = %s\n" $key (include "axolotl.tomlValue" (list $path $value)) -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/* The settings file. */}}
{{- define "axolotl.settings" -}}
{{- $settings := .Values.settings | default dict -}}
{{- $common := omit $settings "registry" "gateway" "node" -}}
{{- if include "axolotl.createsReadToken" . }}{{ $_ := set $common "read_token_file" "/etc/axolotl/settings/read_token" }}{{ end -}}
{{- if ($settings.node | default dict).without }}{{ fail "settings.node.without: nodes inherit it from the registry; set settings.without" }}{{ end -}}
{{- include "axolotl.tomlTable" (list $ "settings" $common) -}}
{{- range $role, $table := pick $settings "registry" "gateway" "node" -}}
{{- printf "\n[%s]\n" $role -}}
{{- include "axolotl.tomlTable" (list $ (printf "settings.%s" $role) $table) -}}
{{- end -}}
{{- end }}

{{/* The data of the Secret with the registry's templates. */}}
{{- define "axolotl.templates" -}}
pod.json: {{ include "axolotl.podTemplate" (list $ .Values.nodes.podTemplate) | b64enc }}
{{- if kindIs "string" .Values.genesis }}
{{- if not (trim .Values.genesis) }}
{{- fail "genesis is empty; pass a genesis template, or omit the value for the development chain" }}
{{- end }}
{{- /* A Secret holds 1 MiB, and Helm's own has two compressed copies. A release that was installed can still be upgraded. */}}
{{- $limit := ternary 750000 1048576 .Release.IsInstall }}
{{- if gt (len .Values.genesis) $limit }}
{{- fail (printf "genesis has %d bytes, and at most %d fit into a Secret; copy it to a claim, and set filesClaim and settings.genesis_template_file=/mnt/files/genesis.json instead" (len .Values.genesis) $limit) }}
{{- end }}
genesis.json: {{ b64enc .Values.genesis }}
{{- end }}
{{- end }}

{{- define "axolotl.registrySettings" -}}
{{- include "axolotl.roleSettings" (list $ "registry") -}}
{{- end }}

{{/* The top-level settings, overridden by a role's table, as JSON. Takes (list $ ROLE). */}}
{{- define "axolotl.roleSettings" -}}
{{- $settings := (first .).Values.settings | default dict -}}
{{- $own := omit $settings "registry" "gateway" "node" -}}
{{- range $key, $value := get $settings (last .) | default dict -}}
{{- if not (kindIs "invalid" $value) }}{{ $_ := set $own $key $value }}{{ end -}}
{{- end -}}
{{- toJson $own -}}
{{- end }}

{{/* Checks that a pod can reach and decrypt a backup. Takes (list $ PATH URL). */}}
{{- define "axolotl.checkBackup" -}}
{{- $root := first . -}}
{{- $url := toString (last .) -}}
{{- if not (or (hasPrefix "s3://" $url) (and $root.Values.filesClaim (regexMatch "^(file://)?/mnt/files(/|$)" $url))) -}}
{{- fail (printf "%s must be an s3:// URL, or a directory in /mnt/files with filesClaim set" (index . 1)) -}}
{{- else if not (include "axolotl.registrySettings" $root | fromJson).backup_password_file -}}
{{- fail (printf "%s needs settings.backup_password_file, a file of filesSecret with the backup's password" (index . 1)) -}}
{{- end -}}
{{- end }}
