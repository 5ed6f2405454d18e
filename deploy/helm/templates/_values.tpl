{{/*
Brings the values into the form that the templates expect, and refuses those that cannot work. Each template begins with it, since
Helm promises no order of templates.
*/}}
{{- define "roadstead.prepare" -}}
{{- if not .Values.prepared -}}
  {{- $values := .Values -}}
  {{- include "roadstead.dropEmptyKeys" $values -}}
  {{- range $path := list "image" "cluster.members.persistence" "cluster.members.configData" "cluster.members.resources" "cluster.gateways.autoscaling" "cluster.gateways.configData" "cluster.gateways.resources" "autoscaling" "podDisruptionBudget" "persistence" "diskCache" "backup" "secrets.s3" "secrets.azure" "secrets.gcs" "service" "ingress" "httpRoute" "networkPolicy" "metrics.serviceMonitor" "metrics.prometheusRule" "metrics.dashboard" "serviceAccount" "resources" "securityContext" "containerSecurityContext" "deployment" "proxy" "garbageCollect" "updateStrategy" "configData.http.debug.prometheus" "configData.storage" -}}
    {{- $section := $values -}}
    {{- range $key := splitList "." $path -}}
      {{- $section = get (set $section $key (get $section $key | default dict)) $key -}}
    {{- end -}}
  {{- end -}}
  {{- $_ := set $values "storageIsDefault" (eq (toString $values.storage) "") -}}
  {{- if $values.storageIsDefault -}}{{- $_ := set $values "storage" "filesystem" -}}{{- end -}}
  {{- $cluster := $values.cluster -}}
  {{- $_ := set $cluster "enabled" (default false $cluster.enabled) -}}
  {{- $_ := set $cluster "ipv6" (default false $cluster.ipv6) -}}
  {{- range $pair := list (list $values.configData "cluster") (list $cluster.gateways.configData "gateway") -}}
    {{- if not (get (first $pair) (last $pair)) -}}{{- $_ := unset (first $pair) (last $pair) -}}{{- end -}}
  {{- end -}}
  {{- range $section := list $values $cluster.members $cluster.gateways $values.persistence $values.service $values.ingress $values.httpRoute $values.serviceAccount $values.deployment $values.metrics.serviceMonitor $values.metrics.prometheusRule $values.metrics.dashboard -}}
    {{- range $texts := pick $section "annotations" "labels" "podAnnotations" "podLabels" "nodeSelector" -}}
      {{- range $key, $value := $texts -}}{{- $_ := set $texts $key (include "roadstead.text" $value) -}}{{- end -}}
    {{- end -}}
  {{- end -}}
  {{- include "roadstead.fitResources" (list $values.resources (dict "cpu" "100m" "memory" "128Mi") "") -}}
  {{- include "roadstead.fitResources" (list $cluster.members.resources (dict "cpu" "100m" "memory" "64Mi") "512Mi") -}}
  {{- include "roadstead.fitResources" (list $cluster.gateways.resources (dict "cpu" "250m" "memory" "128Mi") "1536Mi") -}}
  {{- /* The kubelet does not start a container of root under the default runAsNonRoot. */ -}}
  {{- $user := dig "runAsUser" "" $values.securityContext -}}
  {{- if $values.containerSecurityContext.enabled -}}{{- $user = dig "runAsUser" $user $values.containerSecurityContext -}}{{- end -}}
  {{- if eq (toString $user) "0" -}}{{- $_ := unset $values.securityContext "runAsNonRoot" -}}{{- end -}}
  {{- include "roadstead.refuse" (include "roadstead.missingValues" .) -}}
  {{- with include "roadstead.encodedKey" . -}}{{- $_ := set (set $values.secrets.gcs "key" .) "wasEncoded" true -}}{{- end -}}
  {{- include "roadstead.refuse" (include "roadstead.mistakes" .) -}}
  {{- include "roadstead.refuse" (include "roadstead.impossibleChanges" .) -}}
  {{- $_ := set $values "prepared" true -}}
{{- end -}}
{{- end -}}

{{/* Ends the rendering with these lines, if there are any. */}}
{{- define "roadstead.refuse" -}}
{{- with regexFindAll ".*\\S.*" . -1 -}}
  {{- fail (printf "\n  %s\n" (join "\n  " .)) -}}
{{- end -}}
{{- end -}}

{{/* Not in configData: the registry warns of an empty key in its rules, which may be a mistake that removes images. */}}
{{- define "roadstead.dropEmptyKeys" -}}
{{- range $key, $value := . -}}
  {{- if kindIs "invalid" $value -}}
    {{- $_ := unset $ $key -}}
  {{- else if and (kindIs "map" $value) (not (has $key (list "configData" "global"))) -}}
    {{- include "roadstead.dropEmptyKeys" $value -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* A scalar as text. Helm alone would print 10000000 as 1e+07. */}}
{{- define "roadstead.text" -}}
{{- ternary . (toJson .) (kindIs "string" .) -}}
{{- end -}}

{{/* A quantity of Kubernetes as a number, for `float64`; nothing if it is none. */}}
{{- define "roadstead.amount" -}}
{{- $text := include "roadstead.text" . -}}
{{- if regexMatch "^([0-9]+\\.?[0-9]*|\\.[0-9]+)([eE][-+]?[0-9]+|[mkMGTP]|[KMGTP]i)?$" $text -}}
  {{- $unit := regexFind "[A-Za-z]*$" $text -}}
  {{- $factors := dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 -}}
  {{- mulf (trimSuffix $unit $text) (get $factors $unit) -}}
{{- end -}}
{{- end -}}

{{/* Whether the first quantity is above the second: `true` or nothing. */}}
{{- define "roadstead.exceeds" -}}
{{- $first := include "roadstead.amount" (first .) -}}
{{- $second := include "roadstead.amount" (last .) -}}
{{- if and $first $second (gt (float64 $first) (float64 $second)) -}}true{{- end -}}
{{- end -}}

{{/* Where a request is above its limit, the default of values.yaml yields: `list RESOURCES DEFAULT_REQUESTS DEFAULT_MEMORY_LIMIT`. */}}
{{- define "roadstead.fitResources" -}}
{{- $requests := (first .).requests | default dict -}}
{{- $limits := (first .).limits | default dict -}}
{{- range $key, $limit := $limits -}}
  {{- $request := get $requests $key -}}
  {{- if include "roadstead.exceeds" (list $request $limit) -}}
    {{- if eq (toString $request) (get (index $ 1) $key) -}}
      {{- $_ := set $requests $key $limit -}}
    {{- else if eq (toString $limit) (last $) -}}
      {{- $_ := set $limits $key $request -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* A YAML list of variables, with texts as values. Of two with one name the later stays: Helm 4 cannot apply both. */}}
{{- define "roadstead.variables" -}}
{{- $kept := list -}}
{{- $seen := dict -}}
{{- range fromYamlArray . | reverse -}}
  {{- if not (hasKey $seen .name) -}}
    {{- $_ := set $seen .name true -}}
    {{- include "roadstead.dropEmptyKeys" . -}}
    {{- if hasKey . "value" -}}{{- $_ := set . "value" (include "roadstead.text" .value) -}}{{- end -}}
    {{- $kept = prepend $kept . -}}
  {{- end -}}
{{- end -}}
{{- with $kept -}}{{- toYaml . -}}{{- end -}}
{{- end -}}
