{{/* What a role does without, for its variable WITHOUT: release 0.7 would stop at that key in a settings file. Takes its settings. */}}
{{- define "axolotl.without" -}}
{{- .without | default list | join "," | nospace -}}
{{- end }}

{{/* "true" if a role's settings declare the chain public. */}}
{{- define "axolotl.isPublic" -}}
{{- if has "tokens" (include "axolotl.without" . | splitList ",") }}true{{ end -}}
{{- end }}

{{/*
"true" unless the release runs a development chain. A template on a claim and a backup cannot be read here, so they count as real.
An upgrade may lack the values that founded the chain, so the installed Secrets count too.
*/}}
{{- define "axolotl.isRealChain" -}}
{{- $namespace := .Release.Namespace -}}
{{- $installed := dig "data" "genesis.json" "" (lookup "v1" "Secret" $namespace "registry-templates") | b64dec -}}
{{- $genesis := .Values.genesis | default $installed -}}
{{- if $genesis -}}
{{- if not (regexMatch `"developmentMode"\s*:\s*true|"chainId"\s*:\s*7777\b` $genesis) }}true{{ end -}}
{{- else if or
  (include "axolotl.registrySettings" . | fromJson).genesis_template_file
  (.Values.restore | default dict).source
  (lookup "v1" "Secret" $namespace "restore")
  (dig "metadata" "annotations" "axolotl/chain" "" (lookup "v1" "Secret" $namespace "settings")) -}}
true
{{- end -}}
{{- end }}

{{/* "true" if the chart creates the token with which the gateway reads the registry. */}}
{{- define "axolotl.createsReadToken" -}}
{{- $registry := include "axolotl.registrySettings" . | fromJson -}}
{{- $gateway := include "axolotl.roleSettings" (list $ "gateway") | fromJson -}}
{{- $hasChosen := or $registry.read_token_file $gateway.read_token_file (include "axolotl.isPublic" $registry) -}}
{{- if and (include "axolotl.isRealChain" .) (not $hasChosen) }}true{{ end -}}
{{- end }}

{{/* The data of a Secret that is mounted at /etc/axolotl/settings. An upgrade keeps the read token. */}}
{{- define "axolotl.settingsData" -}}
axolotl.toml: {{ include "axolotl.settings" . | b64enc | quote }}
{{- if include "axolotl.createsReadToken" . }}
{{- $installed := dig "data" "read_token" "" (lookup "v1" "Secret" .Release.Namespace "settings") }}
read_token: {{ $installed | default (randAlphaNum 48 | b64enc) | quote }}
{{- end }}
{{- end }}

{{/* Refuses a real chain whose gateway would answer no client, or whose nodes would answer every pod. */}}
{{- define "axolotl.checkAccess" -}}
{{- if include "axolotl.isRealChain" . -}}
{{- $gateway := include "axolotl.roleSettings" (list $ "gateway") | fromJson -}}
{{- $node := include "axolotl.roleSettings" (list $ "node") | fromJson -}}
{{- $common := .Values.settings | default dict -}}
{{- $hasCredential := or $common.rpc_token_file $gateway.gateway_token_file $gateway.gateway_jwt_secret_file $gateway.gateway_jwt_public_key_file -}}
{{- if not (or $hasCredential (include "axolotl.isPublic" $gateway)) -}}
{{- fail "the gateway has no token for its clients; set settings.rpc_token_file or settings.gateway_token_file to a file of filesSecret, or declare the chain public with --set 'settings.without={tokens}'" -}}
{{- end -}}

{{- $registry := include "axolotl.registrySettings" . | fromJson -}}
{{- $isPublic := include "axolotl.isPublic" $registry -}}
{{- if and $gateway.read_token_file (not (or $registry.read_token_file $isPublic)) -}}
{{- fail "the registry would refuse the gateway's read token; set settings.read_token_file for both, or declare the chain public with --set 'settings.without={tokens}'" -}}
{{- end -}}

{{- /* Node pods rely on their NetworkPolicy, and cannot tell whether it exists. */ -}}
{{- if not (or .Values.networkPolicies.enabled $node.rpc_token_file $isPublic) -}}
{{- fail "without networkPolicies, every pod of the cluster could call the nodes; set settings.rpc_token_file to a file of filesSecret, or declare the chain public with --set 'settings.without={tokens}'" -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/* Refuses followers that would answer no client. A chain that runs elsewhere counts as real. Takes (list $ SETTINGS). */}}
{{- define "axolotl.checkFollowerAccess" -}}
{{- $root := first . -}}
{{- $settings := last . -}}
{{- $isReal := or (not (include "axolotl.runsChain" $root)) (include "axolotl.isRealChain" $root) -}}
{{- $hasCredential := or $settings.rpc_token_file $settings.rpc_jwt_secret_file $settings.rpc_jwt_public_key_file -}}
{{- if and $isReal (not (or $hasCredential (include "axolotl.isPublic" $settings))) -}}
{{- fail "the followers have no token for their clients; set followers.settings.rpc_token_file to a file of filesSecret, or declare the chain public with --set 'followers.settings.without={tokens}'" -}}
{{- end -}}
{{- end }}

{{/* The keys of filesSecret that some values name, with a space between them. */}}
{{- define "axolotl.namedFiles" -}}
{{- $keys := list -}}
{{- range regexFindAll "/etc/axolotl/files/[-._a-zA-Z0-9]+" (toJson .) -1 }}{{ $keys = append $keys (base .) }}{{ end -}}
{{- $keys | uniq | sortAlpha | join " " -}}
{{- end }}

{{/* The keys of filesSecret that the gateway reads. It falls back on the nodes' token and the registry's read token. */}}
{{- define "axolotl.gatewayFiles" -}}
{{- $settings := include "axolotl.roleSettings" (list $ "gateway") | fromJson -}}
{{- $node := include "axolotl.roleSettings" (list $ "node") | fromJson -}}
{{- $registry := include "axolotl.registrySettings" . | fromJson -}}
{{- $common := .Values.settings | default dict -}}
{{- $nodeToken := regexFind "RPC_TOKEN_FILE=[^,; ]+" (toString $registry.node_env) | default $node.rpc_token_file -}}
{{- $hasOwnCredential := or $settings.gateway_token_file $settings.gateway_jwt_secret_file $settings.gateway_jwt_public_key_file -}}
{{- include "axolotl.namedFiles" (list
  $common.gateway
  (pick $settings "ca_file" "gateway_jwt_public_key_file" "gateway_jwt_secret_file" "gateway_token_file" "tls_cert_file" "tls_key_file")
  ($settings.rpc_token_file | default $nodeToken)
  ($settings.read_token_file | default $registry.read_token_file)
  (and (not $hasOwnCredential) $common.rpc_token_file)) -}}
{{- end }}

{{/* The keys of filesSecret that a follower reads. Takes (list $ SETTINGS). */}}
{{- define "axolotl.followerFiles" -}}
{{- include "axolotl.namedFiles" (list
  (first .).Values.followers.settings
  (pick (last .) "follow_ca_file" "follow_token_file" "genesis_file" "key_password_file" "read_token_file" "rpc_jwt_public_key_file"
    "rpc_jwt_secret_file" "rpc_token_file" "tls_cert_file" "tls_key_file")) -}}
{{- end }}
