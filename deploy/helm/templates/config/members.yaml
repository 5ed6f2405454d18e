{{- include "roadstead.prepare" . -}}
{{- if .Values.cluster.enabled -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "roadstead.members" . }}-config
  labels:
    {{- include "roadstead.labels" (list . (include "roadstead.members" .)) | nindent 4 }}
stringData:
  config.yml: |
    {{- include "roadstead.config.members" . | nindent 4 }}
{{- end }}
