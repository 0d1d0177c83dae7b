{{- if include "axolotl.replicas" . | fromJson }}
{{- /* A replica acts on its KUBERNETES_IMAGE only if this agrees. One that a rollout has not reached would undo the upgrade. */}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: registry-node-image
  {{- include "axolotl.metadata" (list $ "registry") | nindent 2 }}
data:
  image: {{ include "axolotl.image" (list $ .Values.images.node) | quote }}
{{- end }}
