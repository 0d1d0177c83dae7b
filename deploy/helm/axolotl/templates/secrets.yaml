{{- if include "axolotl.runsChain" . }}
apiVersion: v1
kind: Secret
metadata:
  name: settings
  {{- include "axolotl.metadata" (list $ "registry") | nindent 2 }}
  {{- if include "axolotl.isRealChain" . }}
  annotations: {axolotl/chain: real}
  {{- end }}
type: Opaque
data:
  {{- include "axolotl.settingsData" . | nindent 2 }}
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
{{- include "axolotl.checkAccess" . }}
{{- end }}
