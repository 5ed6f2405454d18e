{{- include "roadstead.prepare" . -}}
{{- if and .Values.cluster.enabled (dig "checkChanges" true .Values.cluster) -}}
{{- $members := include "roadstead.members" . -}}
{{- $values := .Values.cluster.members -}}
{{- $name := printf "%s-check" (include "roadstead.fullname" .) -}}
{{- $config := include "roadstead.config.registry" . -}}
{{- $env := include "roadstead.registry.env" . | fromYamlArray -}}
{{- $shared := include "roadstead.shared" (list $config $env list) | fromJson -}}
{{- $storage := print (toJson $shared.store) (include "roadstead.newDataVolume" .) | sha256sum -}}
{{- $facts := dict "MEMBERS" (toString $values.replicas) "STORAGE" $storage -}}
{{- range $key, $secret := include "roadstead.httpSecrets" (list . $config $env (include "roadstead.secretData" . | fromYaml) false) | fromJson -}}
  {{- $_ := set $facts (upper $key) (print $.Release.Namespace $name $secret | sha256sum) -}}
{{- end -}}
# Digests of this revision's settings, which the Job of another revision compares with its own.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels:
    {{- include "roadstead.releaseLabels" . | nindent 4 }}
data:
  {{- toYaml $facts | nindent 2 }}
---
{{- $_ := set $facts "AUTH" (ternary "" $shared.auth (and (eq $shared.auth "none") (not (empty .Values.extraEnvFrom)))) }}
{{- $_ := set $facts "RECREATE" (ternary "true" "" (include "roadstead.stopsAllNodes" . | eq "true")) }}
{{- $_ := set $facts "NAME" (include "roadstead.fullname" .) }}
{{- $_ := set $facts "NAMESPACE" .Release.Namespace }}
{{- $_ := set $facts "RELEASE" .Release.Name }}
{{- $job := include "roadstead.check" (list . $name $facts) }}
# Asks the running cluster before a change that Helm cannot check: `helm rollback` renders nothing, and Argo CD renders without
# access to Kubernetes, always as an installation. `kubectl apply` cannot change a Job, so its name follows its content.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ sha256sum $job | trunc 8 }}
  labels:
    app: {{ $name }}
  annotations:
    helm.sh/hook: pre-rollback{{ if .Release.IsInstall }},pre-upgrade{{ end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 240
  ttlSecondsAfterFinished: 3600
  template:
    {{- $job | nindent 4 }}
{{- end }}

{{- /* The pod of the Job: `list . NAME FACTS`. Before the first installation, no Secret or ConfigMap need exist. */}}
{{- define "roadstead.check" -}}
{{- $root := first . -}}
{{- $values := $root.Values.cluster.members -}}
{{- $env := include "roadstead.members.env" $root | fromYamlArray -}}
{{- $_ := set (unset (first $env) "valueFrom") "value" "1" -}}
{{- $config := dict "name" "config" "configMap" (dict "name" (include "roadstead.members" $root)) -}}
{{- $volumes := prepend (include "roadstead.members.volumes" $root | fromYamlArray | rest) $config -}}
{{- range concat $env $volumes -}}
  {{- range $source := pick (default . .valueFrom) "secretKeyRef" "configMapKeyRef" "secret" "configMap" -}}
    {{- $_ := set $source "optional" true -}}
  {{- end -}}
{{- end -}}
{{- $pod := include "roadstead.pod" (list $root (index . 1) (omit $values "topologySpreadConstraints")) | fromYaml -}}
{{- /* Rules that keep members apart would leave no machine for this pod. */ -}}
{{- with $pod.affinity -}}{{- $_ := unset . "podAntiAffinity" -}}{{- end -}}
{{- range $key, $value := last . -}}{{- $env = append $env (dict "name" (print "NEW_" $key) "value" $value) -}}{{- end -}}
metadata:
  # A mesh's sidecar would keep the Job from ending.
  labels: {{ merge (dict "app" (index . 1) "sidecar.istio.io/inject" "false") (default dict $values.podLabels) | toJson }}
  annotations: {{ merge (dict "linkerd.io/inject" "disabled") (default dict $values.podAnnotations) | toJson }}
spec:
  restartPolicy: Never
  {{- toYaml $pod | nindent 2 }}
  containers:
    - name: check
      {{- include "roadstead.container" $root | nindent 6 }}
      command:
        - sh
        - -c
        - |
          {{- $root.Files.Get "check.sh" | trim | nindent 10 }}
      env:
        {{- toYaml $env | nindent 8 }}
      envFrom:
        - prefix: RUNNING_
          configMapRef: {name: {{ index . 1 }}, optional: true}
      resources:
        {{- toYaml $values.resources | nindent 8 }}
      volumeMounts:
        {{- include "roadstead.members.mounts" $root | nindent 8 }}
  volumes:
    {{- append $volumes (dict "name" "log" "emptyDir" dict) | toYaml | nindent 4 }}
{{- end -}}
