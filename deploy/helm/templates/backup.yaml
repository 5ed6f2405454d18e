{{- include "roadstead.prepare" . -}}
{{- if .Values.backup.enabled -}}
{{- $backup := .Values.backup -}}
{{- $registry := include "roadstead.registry" . -}}
{{- /* Kubernetes adds 11 characters for each Job. */ -}}
{{- $name := printf "%s-backup" (include "roadstead.fullname" . | trunc 45 | trimSuffix "-") -}}
{{- if eq (empty $backup.existingClaim) (empty $backup.secretRef) -}}
  {{- include "roadstead.refuse" "backup: set either existingClaim, for a volume, or secretRef, for a bucket" -}}
{{- end -}}
{{- $hasVolume := eq .Values.storage "filesystem" -}}
{{- if and $hasVolume (not .Values.persistence.enabled) -}}
  {{- include "roadstead.refuse" "backup.enabled needs persistence.enabled or a bucket: no other pod can read the registry's images" -}}
{{- end -}}
{{- $pod := include "roadstead.pod" (list . $name (omit .Values "topologySpreadConstraints" "affinity")) | fromYaml -}}
{{- /* Rules that keep the registry's pods apart could leave no machine for this one. */ -}}
{{- $affinity := omit (default dict $pod.affinity) "podAntiAffinity" -}}
{{- if and $hasVolume (ne .Values.persistence.accessMode "ReadWriteMany") -}}
  {{- $beside := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (dict "app" $registry)) -}}
  {{- $_ := set $affinity "podAffinity" (dict "requiredDuringSchedulingIgnoredDuringExecution" (list $beside)) -}}
{{- end -}}
{{- $_ := set $pod "affinity" $affinity -}}
# Runs `roadstead backup`, with the registry's configuration and storage (docs/backup.md).
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ quote $name }}
  labels:
    {{- include "roadstead.releaseLabels" . | nindent 4 }}
spec:
  schedule: {{ default "0 3 * * *" $backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 1
      template:
        metadata:
          # A mesh's sidecar would keep the Job from ending.
          labels: {{ merge (dict "app" $name "sidecar.istio.io/inject" "false") (default dict .Values.podLabels) | toJson }}
          annotations: {{ merge (dict "linkerd.io/inject" "disabled") (default dict .Values.podAnnotations) | toJson }}
        spec:
          restartPolicy: Never
          {{- with .Values.serviceAccount }}
          {{- if or .create .name }}
          serviceAccountName: {{ default (include "roadstead.fullname" $) .name | quote }}
          {{- end }}
          {{- end }}
          {{- toYaml $pod | nindent 10 }}
          containers:
            - name: backup
              {{- include "roadstead.container" . | nindent 14 }}
              command:
                - roadstead
                - backup
                - {{ ternary "/backup/target.yml" "/backup/registry" (empty $backup.existingClaim) }}
                - --keep={{ default 7 $backup.keep | int }}
                - --config=/etc/roadstead/config/config.yml
              {{- with (include "roadstead.passwordFiles" . | fromJson).variables }}
              env:
                {{- toYaml . | nindent 16 }}
              {{- end }}
              {{- with .Values.extraEnvFrom }}
              envFrom:
                {{- toYaml . | nindent 16 }}
              {{- end }}
              resources:
                {{- toYaml (default dict $backup.resources) | nindent 16 }}
              {{- /* The registry's own state and cache may be volumes of another machine. */}}
              {{- $unused := list "state" "cache" }}
              volumeMounts:
                - {name: backup, mountPath: /backup}
                {{- range include "roadstead.registry.mounts" . | fromYamlArray }}
                {{- if not (has .name $unused) }}
                - {{ toJson . }}
                {{- end }}
                {{- end }}
          volumes:
            - name: backup
              {{- if $backup.existingClaim }}
              persistentVolumeClaim: {claimName: {{ quote $backup.existingClaim }}}
              {{- else }}
              secret:
                secretName: {{ quote $backup.secretRef }}
                items: [{key: target.yml, path: target.yml}]
              {{- end }}
            {{- range include "roadstead.registry.volumes" . | fromYamlArray }}
            {{- if not (has .name $unused) }}
            - {{ toJson . }}
            {{- end }}
            {{- end }}
{{- end }}
