{{- if include "axolotl.runsChain" . }}
apiVersion: v1
kind: Secret
metadata:
  name: settings
  {{- include "axolotl.metadata" (list $ "registry") | nindent 2 }}
type: Opaque
data:
  axolotl.toml: {{ include "axolotl.settings" . | b64enc | quote }}
---
{{- /* A Secret, because genesis templates of other tools may contain private keys. */}}
apiVersion: v1
kind: Secret
metadata:
  name: registry-templates
  {{- include "axolotl.metadata" (list $ "registry") | nindent 2 }}
type: Opaque
data:
  {{- include "axolotl.templates" . | nindent 2 }}
{{- end }}
