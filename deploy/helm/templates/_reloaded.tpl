{{/* What a running registry reads again, so that a change of it replaces no pod. */}}

{{/*
The passwords that pods get as files, as JSON: `variables` are those of the pods, with a path in place of each such password;
`sources` provide the files; `ownKeys` are their keys in the chart's Secret.
*/}}
{{- define "roadstead.passwordFiles" -}}
{{- $extra := list -}}
{{- range .Values.extraEnvVars -}}{{- $extra = append $extra .name -}}{{- end -}}
{{- $variables := list -}}
{{- $sources := list -}}
{{- $ownKeys := list -}}
{{- range include "roadstead.registry.env" . | fromYamlArray -}}
  {{- $isPassword := regexMatch "^REGISTRY_(STORAGE_S3_(ACCESS|SECRET)KEY|(PROXY|REPLICATION_PEERS_.+)_PASSWORD)$" .name -}}
  {{- if and $isPassword (not (has .name $extra)) -}}
    {{- $from := .valueFrom.secretKeyRef -}}
    {{- $file := trimPrefix "REGISTRY_" .name | lower -}}
    {{- $sources = append $sources (dict "secret" (dict "name" $from.name "items" (list (dict "key" $from.key "path" $file)))) -}}
    {{- if eq $from.name (include "roadstead.fullname" $) -}}{{- $ownKeys = append $ownKeys $from.key -}}{{- end -}}
    {{- /* The empty variable hides a password of configData or extraEnvFrom. */ -}}
    {{- $variables = append $variables (dict "name" .name "value" "") -}}
    {{- $variables = append $variables (dict "name" (print .name "FILE") "value" (print "/etc/roadstead/passwords/" $file)) -}}
  {{- else -}}
    {{- $variables = append $variables . -}}
  {{- end -}}
{{- end -}}
{{- dict "variables" $variables "sources" $sources "ownKeys" $ownKeys | toJson -}}
{{- end -}}

{{/* The settings and secrets that only a new pod takes over. */}}
{{- define "roadstead.readAtStart" -}}
{{- $config := omit (include "roadstead.config.registry" . | fromYaml) "access" "quotas" "immutable" "retention" -}}
{{- range $config.mirrors -}}
  {{- if and (kindIs "map" .) .password -}}{{- $_ := set . "password" "reloaded" -}}{{- end -}}
{{- end -}}
{{- $secrets := omit (include "roadstead.secretData" . | fromYaml) "htpasswd" -}}
{{- range (include "roadstead.passwordFiles" . | fromJson).ownKeys -}}{{- $_ := unset $secrets . -}}{{- end -}}
{{- toJson (list $config $secrets) -}}
{{- end -}}
