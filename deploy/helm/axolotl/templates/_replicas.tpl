{{/*
The values of registry replicas as JSON, checked; {} without etcd. `helm upgrade --reuse-values` does not add the defaults of a
newer chart, so they are repeated here.
*/}}
{{- define "axolotl.replicas" -}}
{{- $registry := .Values.registry -}}
{{- $etcd := $registry.etcd | default dict -}}
{{- $count := int ($registry.replicas | default 1) -}}
{{- if $etcd.endpoints -}}
{{- range $etcd.endpoints -}}
{{- if not (regexMatch "^([A-Za-z0-9_.-]+|\\[[0-9A-Fa-f:]+\\]):[0-9]+$" .) -}}
{{- fail (printf "registry.etcd.endpoints: %q is not host:port; give no scheme, and set registry.etcd.tlsSecret for TLS" .) -}}
{{- end -}}
{{- end -}}
{{- if not $registry.keysSecret -}}
{{- fail "registry.etcd.endpoints needs registry.keysSecret, a Secret with the authority_key and admin_token that all replicas share" -}}
{{- end -}}
{{- $scheme := ternary "etcd" "etcds" (empty $etcd.tlsSecret) -}}
{{- $url := printf "%s://%s/%s" $scheme (join "," $etcd.endpoints) ($etcd.prefix | default "axolotl") -}}
{{- toJson (dict "count" $count "storeUrl" $url "tlsSecret" $etcd.tlsSecret "setup" ($etcd.setup | default "init")) -}}
{{- else if gt $count 1 -}}
{{- fail (printf "registry.replicas is %d, and replicas share their store in etcd; set registry.etcd.endpoints, or use one replica" $count) -}}
{{- else if or $registry.keysSecret $etcd.tlsSecret (eq ($etcd.setup | default "") "move") -}}
{{- fail "registry.keysSecret, registry.etcd.tlsSecret and registry.etcd.setup apply only with etcd; set registry.etcd.endpoints, or remove them" -}}
{{- else -}}
{}
{{- end -}}
{{- end }}

{{/* The host name of a replica. Takes (list $ POD). */}}
{{- define "axolotl.replicaHost" -}}
{{ last . }}.registry-replicas.{{ (first .).Release.Namespace }}.svc
{{- end }}

{{/*
REGISTRY_URL. Takes (list $ SCHEME PORT). It names each replica, because the Service goes on sending connections to a lost host.
The Service comes last, for node pods that outlive a change of the replicas.
*/}}
{{- define "axolotl.registryUrls" -}}
{{- $root := first . -}}
{{- range until (int (include "axolotl.replicas" $root | fromJson).count) -}}
{{ index $ 1 }}://{{ include "axolotl.replicaHost" (list $root (printf "registry-%d" .)) }}:{{ last $ }},
{{- end -}}
{{ index . 1 }}://{{ include "axolotl.registryHost" $root }}:{{ last . }}
{{- end }}

{{/* What replicas and the setup Job share. Each variable needs an entry in axolotl.ownSettings. */}}
{{- define "axolotl.storeVariables" -}}
{{- $replicas := include "axolotl.replicas" . | fromJson -}}
- {name: STORE_URL, value: {{ quote $replicas.storeUrl }}}
{{- if $replicas.tlsSecret }}
- {name: STORE_CA_FILE, value: /etc/axolotl/etcd/ca.crt}
- {name: STORE_CERT_FILE, value: /etc/axolotl/etcd/tls.crt}
- {name: STORE_KEY_FILE, value: /etc/axolotl/etcd/tls.key}
{{- end }}
- {name: AUTHORITY_KEY_FILE, value: /etc/axolotl/keys/authority_key}
- {name: ADMIN_TOKEN_FILE, value: /etc/axolotl/keys/admin_token}
{{- end }}

{{- define "axolotl.storeMounts" -}}
- {name: keys, mountPath: /etc/axolotl/keys, readOnly: true}
{{- if .Values.registry.etcd.tlsSecret }}
- {name: etcd, mountPath: /etc/axolotl/etcd, readOnly: true}
{{- end }}
{{- end }}

{{- define "axolotl.storeVolumes" -}}
- name: keys
  secret: {secretName: {{ quote .Values.registry.keysSecret }}, defaultMode: 288}
{{- with .Values.registry.etcd.tlsSecret }}
- name: etcd
  secret: {secretName: {{ quote . }}, defaultMode: 288}
{{- end }}
{{- end }}
