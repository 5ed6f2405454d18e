{{- include "roadstead.prepare" . -}}
{{- if .Values.cluster.enabled -}}
# Tells the checking Job of any revision how to reach the members. It has no password.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "roadstead.members" . }}
  labels:
    {{- include "roadstead.labels" (list . (include "roadstead.members" .)) | nindent 4 }}
data:
  config.yml: |
    {{- $config := include "roadstead.config.members" . | fromYaml }}
    {{- $cluster := pick $config.cluster "metadata" "tls" }}
    {{- dict "version" $config.version "cluster" $cluster "metadata" $config.metadata | toYaml | nindent 4 }}
{{- end }}
