{{- include "roadstead.prepare" . -}}
{{- $name := include "roadstead.registry" . -}}
{{- $cluster := .Values.cluster.enabled -}}
{{- if $cluster -}}
# The registry nodes, which are stateless and scale with the load.
{{- else -}}
# The registry.
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ quote $name }}
  labels:
    {{- include "roadstead.labels" (list . $name .Values.deployment.labels) | nindent 4 }}
  {{- with .Values.deployment.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- if not $cluster }}
  replicas: {{ include "roadstead.replicas" (list .Values.replicaCount 1) }}
  # A second registry on the same storage does not start, nor is a ReadWriteOnce volume there for it: the old pod ends first.
  strategy: {type: Recreate}
  {{- else }}
  {{- if .Values.autoscaling.enabled }}
  # The autoscaler sets the number of replicas.
  {{- else }}
  replicas: {{ include "roadstead.replicas" (list .Values.replicaCount 2) }}
  {{- end }}
  {{- if include "roadstead.stopsAllNodes" . }}
  # The new nodes may have settings with which they do not start beside the old ones.
  strategy: {type: Recreate}
  {{- else }}
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  {{- end }}
  # Time for the gateways to find a new node before an old one stops.
  minReadySeconds: 10
  {{- end }}
  selector:
    matchLabels: {app: {{ quote $name }}}
  template:
    metadata:
      {{- include "roadstead.podMetadata" (list . $name .Values (include "roadstead.readAtStart" .)) | nindent 6 }}
    spec:
      {{- with .Values.serviceAccount }}
      {{- if or .create .name }}
      serviceAccountName: {{ default (include "roadstead.fullname" $) .name | quote }}
      {{- end }}
      {{- end }}
      {{- include "roadstead.pod" (list . $name .Values) | nindent 6 }}
      # Longer than http.lameduck (8 s, since /readyz is asked) and http.draintimeout together.
      terminationGracePeriodSeconds: {{ dig "terminationGracePeriodSeconds" 75 (pick .Values "terminationGracePeriodSeconds") }}
      {{- $variables := (include "roadstead.passwordFiles" . | fromJson).variables }}
      {{- $env := ternary "" (toYaml $variables) (empty $variables) }}
      {{- $mounts := include "roadstead.registry.mounts" . | trim }}
      {{- if or $cluster .Values.initContainers }}
      initContainers:
        {{- if $cluster }}
        # An older member would stop at a command of a newer node.
        {{- include "roadstead.membersFirst" (list . $env $mounts .Values.resources) | nindent 8 }}
        {{- if and .Values.diskCache.enabled .Values.diskCache.hostPath }}
        {{- include "roadstead.ownCache" . | nindent 8 }}
        {{- end }}
        {{- end }}
        {{- with .Values.initContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
      containers:
        - name: {{ ternary "node" "registry" $cluster }}
          {{- include "roadstead.container" . | nindent 10 }}
          command: [roadstead, {{ ternary "registry" "serve" $cluster }}, /etc/roadstead/config/config.yml]
          {{- with $env }}
          env:
            {{- . | nindent 12 }}
          {{- end }}
          {{- with .Values.extraEnvFrom }}
          envFrom:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - {name: registry, containerPort: 5000}
            {{- if include "roadstead.metrics" . }}
            - {name: debug, containerPort: 5001}
            {{- end }}
          # The port opens when the storage is free: 40 s after a crash of its last user. A node of a cluster needs the metadata
          # service only at the first installation.
          startupProbe:
            httpGet: {path: /livez, port: registry, scheme: {{ include "roadstead.registryScheme" . }}}
            periodSeconds: 2
            timeoutSeconds: 6
            failureThreshold: 150
          {{- include "roadstead.probes" (list "registry" (include "roadstead.registryScheme" .)) | nindent 10 }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            {{- $mounts | nindent 12 }}
      volumes:
        {{- include "roadstead.registry.volumes" . | trim | nindent 8 }}
{{- if and $cluster .Values.autoscaling.enabled }}
---
{{ include "roadstead.autoscaler" (list $name .Values.autoscaling) }}
{{- end }}
{{- if or $cluster .Values.podDisruptionBudget }}
---
{{ include "roadstead.budget" (list $name .Values.podDisruptionBudget) }}
{{- end }}
