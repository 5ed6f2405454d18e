{{- include "roadstead.prepare" . -}}
{{- if .Values.cluster.enabled -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "roadstead.gateways" . }}-config
  labels:
    {{- include "roadstead.labels" (list . (include "roadstead.gateways" .)) | nindent 4 }}
stringData:
  config.yml: |
    {{- include "roadstead.config.gateways" . | nindent 4 }}
{{- end }}
