{{- include "roadstead.prepare" . -}}
{{- define "roadstead.gateways.allVariables" -}}
{{- include "roadstead.clusterSecret" . }}
{{- with .Values.cluster.gateways.extraEnvVars }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "roadstead.gateways.volumes" -}}
- name: config
  secret: {secretName: {{ include "roadstead.gateways" . }}-config}
- name: state
  emptyDir: {}
{{- with .Values.tlsSecretName }}
- name: tls
  secret: {secretName: {{ quote . }}}
{{- end }}
{{- with .Values.cluster.gateways.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "roadstead.gateways.mounts" -}}
- {name: config, mountPath: /etc/roadstead/config}
- {name: state, mountPath: /var/lib/roadstead}
{{- if .Values.tlsSecretName }}
- {name: tls, mountPath: /etc/roadstead/tls}
{{- end }}
{{- with .Values.cluster.gateways.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- if .Values.cluster.enabled -}}
{{- $name := include "roadstead.gateways" . -}}
{{- $values := .Values.cluster.gateways -}}
{{- $scheme := include "roadstead.scheme" . -}}
# The gateways, which clients reach through the Service {{ include "roadstead.fullname" . }}.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels:
    {{- include "roadstead.labels" (list . $name) | nindent 4 }}
spec:
  {{- if not $values.autoscaling.enabled }}
  replicas: {{ dig "replicaCount" 2 $values }}
  {{- end }}
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      {{- include "roadstead.podMetadata" (list . $name $values (include "roadstead.config.gateways" .)) | nindent 6 }}
    spec:
      {{- include "roadstead.pod" (list . $name $values) | nindent 6 }}
      # Longer than preStop, gateway.timeouts.lameduck and gateway.timeouts.drain together.
      terminationGracePeriodSeconds: {{ dig "terminationGracePeriodSeconds" 90 $values }}
      initContainers:
        # An older member would stop at a command of a newer gateway.
        {{- $env := include "roadstead.variables" (include "roadstead.gateways.allVariables" .) }}
        {{- $mounts := include "roadstead.gateways.mounts" . }}
        {{- include "roadstead.membersFirst" (list . $env $mounts $values.resources) | nindent 8 }}
      containers:
        - name: gateway
          {{- include "roadstead.container" . | nindent 10 }}
          command: [roadstead, gateway, /etc/roadstead/config/config.yml]
          {{- with $env }}
          env:
            {{- . | nindent 12 }}
          {{- end }}
          ports:
            {{- if eq $scheme "HTTPS" }}
            - {name: https, containerPort: 8443}
            {{- end }}
            {{- if or (eq $scheme "HTTP") .Values.service.redirectPort }}
            - {name: http, containerPort: 8080}
            {{- end }}
            {{- if include "roadstead.metrics" . }}
            - {name: debug, containerPort: 5001}
            {{- end }}
          {{- include "roadstead.probes" (list (lower $scheme) $scheme) | nindent 10 }}
          lifecycle:
            preStop:
              # Accept connections until the load balancer has removed this pod.
              exec: {command: [sleep, "10"]}
          resources:
            {{- toYaml $values.resources | nindent 12 }}
          volumeMounts:
            {{- $mounts | nindent 12 }}
      volumes:
        {{- include "roadstead.gateways.volumes" . | nindent 8 }}
{{- if $values.autoscaling.enabled }}
---
{{ include "roadstead.autoscaler" (list $name $values.autoscaling) }}
{{- end }}
---
{{ include "roadstead.budget" (list $name .Values.podDisruptionBudget) }}
---
{{- $nodes := include "roadstead.registry" . }}
# The addresses of the ready nodes, for gateways while the metadata service has no quorum (gateway.fallback).
apiVersion: v1
kind: Service
metadata:
  name: {{ $nodes }}
  labels:
    {{- include "roadstead.labels" (list . $nodes) | nindent 4 }}
spec:
  clusterIP: None
  selector: {app: {{ $nodes }}}
  ports:
    - {name: registry, port: 5000}
{{- end }}
