{{/* Settings common to all pods: `list . NAME VALUES`, with the values of this kind of pod. */}}
{{- define "roadstead.pod" -}}
{{- $root := index . 0 }}
{{- $name := index . 1 }}
{{- $values := index . 2 -}}
automountServiceAccountToken: false
# Kubernetes would set variables such as REGISTRY_PORT for its Services, which count as settings.
enableServiceLinks: false
{{- with $root.Values.imagePullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- if $root.Values.securityContext.enabled }}
securityContext:
  {{- omit $root.Values.securityContext "enabled" | toYaml | nindent 2 }}
{{- end }}
{{- range $key := list "priorityClassName" "nodeSelector" "tolerations" }}
{{- with get $values $key | default (get $root.Values $key) }}
{{ $key }}:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- $affinity := get $values "affinity" | default $root.Values.affinity | default dict | deepCopy }}
{{- /* Where machines have no zone, the scheduler ignores all constraints with ScheduleAnyway, also that for machines. */}}
{{- range $values.topologySpreadConstraints }}
{{- $isForMachines := and (eq .topologyKey "kubernetes.io/hostname") (eq .whenUnsatisfiable "ScheduleAnyway") }}
{{- if and $root.Values.cluster.enabled $isForMachines (not $affinity.podAntiAffinity) }}
{{- $term := dict "topologyKey" .topologyKey "labelSelector" (dict "matchLabels" (dict "app" $name)) }}
{{- $preferred := list (dict "weight" 100 "podAffinityTerm" $term) }}
{{- $_ := set $affinity "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" $preferred) }}
{{- end }}
{{- end }}
{{- with $affinity }}
affinity:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- if $root.Values.cluster.enabled }}
{{- with $values.topologySpreadConstraints }}
topologySpreadConstraints:
{{- range . }}
  - {{ merge (deepCopy .) (dict "labelSelector" (dict "matchLabels" (dict "app" $name))) | toYaml | nindent 4 | trim }}
{{- end }}
{{- end }}
{{- end }}
{{- end -}}

{{/* Labels and annotations of pods: `list . NAME VALUES SETTINGS`. Changed settings replace the pods. */}}
{{- define "roadstead.podMetadata" -}}
{{- $values := index . 2 -}}
labels:
  {{- include "roadstead.labels" (list (first .) (index . 1) $values.podLabels) | nindent 2 }}
annotations: {{ merge (dict "checksum/config" (last . | sha256sum)) (default dict $values.podAnnotations) | toJson }}
{{- end -}}

{{/* Settings common to all containers. */}}
{{- define "roadstead.container" -}}
{{- $tag := default .Chart.AppVersion .Values.image.tag | toString -}}
image: {{ .Values.image.repository }}{{ ternary "@" ":" (hasPrefix "sha256:" $tag) }}{{ $tag }}
{{- with .Values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
{{- if .Values.containerSecurityContext.enabled }}
securityContext:
  {{- omit .Values.containerSecurityContext "enabled" | toYaml | nindent 2 }}
{{- end }}
{{- end -}}

{{/* The number of pods: `list GIVEN DEFAULT`. 0 is a number, too. */}}
{{- define "roadstead.replicas" -}}
{{- ternary (last .) (first .) (kindIs "invalid" (first .)) -}}
{{- end -}}

{{/* Probes: `list PORT SCHEME`. */}}
{{- define "roadstead.probes" -}}
readinessProbe:
  httpGet: {path: /readyz, port: {{ first . }}, scheme: {{ last . }}}
  periodSeconds: 5
  timeoutSeconds: 6
livenessProbe:
  httpGet: {path: /livez, port: {{ first . }}, scheme: {{ last . }}}
  periodSeconds: 5
  timeoutSeconds: 6
  failureThreshold: 6
{{- end -}}

{{/* Nothing with certificates instead (cluster.tls). */}}
{{- define "roadstead.clusterSecret" -}}
{{- with .Values.secrets.clusterSecretRef -}}
- name: REGISTRY_CLUSTER_SECRET
  valueFrom:
    secretKeyRef: {name: {{ quote . }}, key: secret}
{{- end -}}
{{- with .Values.secrets.previousClusterSecretRef }}
- name: REGISTRY_CLUSTER_PREVIOUSSECRET
  valueFrom:
    secretKeyRef: {name: {{ quote . }}, key: secret}
{{- end -}}
{{- end -}}
