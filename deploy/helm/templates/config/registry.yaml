{{- include "roadstead.prepare" . -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "roadstead.registry" . }}-config
  labels:
    {{- include "roadstead.labels" (list . (include "roadstead.registry" .)) | nindent 4 }}
stringData:
  config.yml: |
    {{- include "roadstead.config.registry" . | nindent 4 }}
