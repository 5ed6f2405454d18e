{{- include "roadstead.prepare" . -}}
{{- with .Values.httpRoute -}}
{{- if .enabled -}}
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ include "roadstead.fullname" $ | quote }}
  labels:
    {{- include "roadstead.labels" (list $ "" .labels) | nindent 4 }}
  {{- with .annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  # Here and in the rules with the API server's defaults, so that tools such as Argo CD see no difference.
  parentRefs:
    {{- range .parentRefs }}
    {{- $parent := dict "group" "gateway.networking.k8s.io" "kind" "Gateway" }}
    {{- range $key, $value := . }}{{ $_ := set $parent $key $value }}{{ end }}
    - {{ toYaml $parent | nindent 6 | trim }}
    {{- end }}
  {{- with .hostnames }}
  hostnames:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  rules:
    - matches:
        - path: {type: PathPrefix, value: /}
      backendRefs:
        - group: ""
          kind: Service
          weight: 1
          name: {{ include "roadstead.fullname" $ | quote }}
          port: {{ $.Values.service.port }}
      {{- with .filters }}
      filters:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .timeouts }}
      timeouts:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- if eq (include "roadstead.scheme" $) "HTTPS" }}
---
# Without it, the Gateway would send plain HTTP.
apiVersion: gateway.networking.k8s.io/v1
kind: BackendTLSPolicy
metadata:
  name: {{ include "roadstead.fullname" $ | quote }}
  labels:
    {{- include "roadstead.labels" (list $ "" .labels) | nindent 4 }}
spec:
  targetRefs:
    - group: ""
      kind: Service
      name: {{ include "roadstead.fullname" $ | quote }}
      sectionName: https
  validation:
    hostname: {{ include "roadstead.certifiedName" $ | quote }}
    wellKnownCACertificates: System
{{- end }}
{{- end }}
{{- end }}
