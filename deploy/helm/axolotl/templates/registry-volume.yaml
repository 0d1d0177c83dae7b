{{- if include "axolotl.runsChain" . }}
{{- if not (or .Values.registry.storage.existingClaim (include "axolotl.restores" .) (include "axolotl.replicas" . | fromJson)) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: registry-data
  {{- include "axolotl.metadata" (list $ "registry") | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.registry.storage.className }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests:
      storage: {{ .Values.registry.storage.size | quote }}
{{- end }}
{{- end }}
