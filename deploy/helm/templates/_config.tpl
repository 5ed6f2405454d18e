{{/* The settings of the storage driver, as JSON. */}}
{{- define "roadstead.config.driver" -}}
{{- $driver := dict -}}
{{- if eq .Values.storage "filesystem" -}}
  {{- $_ := set $driver "rootdirectory" "/var/lib/registry" -}}
{{- else -}}
  {{- range $key, $value := get .Values .Values.storage | default dict -}}
    {{- $_ := set $driver (lower $key) $value -}}
  {{- end -}}
{{- end -}}
{{- if eq .Values.storage "azure" -}}
  {{- with .Values.secrets.azure -}}
    {{- if .accountName -}}{{- $_ := set $driver "accountname" .accountName -}}{{- end -}}
    {{- if .container -}}{{- $_ := set $driver "container" .container -}}{{- end -}}
  {{- end -}}
{{- end -}}
{{- if include "roadstead.googleKey" . -}}
  {{- $_ := set $driver "keyfile" "/etc/roadstead/google/key.json" -}}
{{- end -}}
{{- toJson $driver -}}
{{- end -}}

{{/* The registry's config.yml: configData, and what follows from other values. */}}
{{- define "roadstead.config.registry" -}}
{{- $driver := include "roadstead.config.driver" . | fromJson -}}
{{- $debug := ternary ":5001" "localhost:5001" (include "roadstead.metrics" . | eq "true") -}}
{{- $http := dict "addr" ":5000" "debug" (dict "addr" $debug) -}}
{{- with .Values.externalURL -}}
  {{- $_ := set $http "host" . -}}
{{- end -}}
{{- if and .Values.tlsSecretName (not .Values.cluster.enabled) -}}
  {{- $_ := set $http "tls" (include "roadstead.certificate" . | fromJson) -}}
{{- end -}}
{{- $added := dict "storage" (dict .Values.storage $driver) "http" $http -}}
{{- if .Values.diskCache.enabled -}}
  {{- $disk := dict "dir" "/var/cache/roadstead" "maxsize" .Values.diskCache.size "pinned" .Values.diskCache.pinned -}}
  {{- $_ := set $added.storage "cache" (dict "disk" $disk) -}}
{{- end -}}
{{- if include "roadstead.users" . -}}
  {{- $_ := set $added "auth" (dict "htpasswd" (dict "realm" "registry" "path" "/etc/roadstead/users/htpasswd")) -}}
{{- end -}}
{{- if or .Values.cluster.enabled (ne .Values.storage "filesystem") -}}
  {{- $_ := set $added "metadata" (dict "dir" "/var/lib/roadstead") -}}
{{- end -}}
{{- if .Values.cluster.enabled -}}
  {{- $_ := set $added "cluster" (include "roadstead.config.cluster" . | fromJson) -}}
{{- end -}}
{{- $config := merge (deepCopy .Values.configData) $added -}}
{{- /* The debug address has no login, and the values of other charts open it. */ -}}
{{- if not (include "roadstead.metrics" .) -}}
  {{- $_ := set $config.http.debug "addr" $debug -}}
{{- end -}}
{{- toYaml $config -}}
{{- end -}}

{{- define "roadstead.config.members" -}}
{{- $metadata := dict "peers" (include "roadstead.peers" . | fromJson) "dir" "/var/lib/roadstead" "debug" (dict "addr" ":7001") -}}
{{- $added := dict "cluster" (include "roadstead.config.cluster" . | fromJson) "metadata" $metadata -}}
{{- merge (deepCopy .Values.cluster.members.configData) $added (pick .Values.configData "version" "log" "cluster") | toYaml -}}
{{- end -}}

{{- define "roadstead.config.gateways" -}}
{{- $debug := ternary ":5001" "localhost:5001" (include "roadstead.metrics" . | eq "true") -}}
{{- $gateway := dict "addr" ":8080" "debug" (dict "addr" $debug) "timeouts" (dict "drain" "60s") -}}
{{- if eq (include "roadstead.scheme" .) "HTTPS" -}}
  {{- $_ := set $gateway "addr" ":8443" -}}
  {{- with .Values.service.redirectPort -}}
    {{- $_ := set $gateway "redirect" (dict "addr" ":8080" "port" $.Values.service.port) -}}
  {{- end -}}
{{- end -}}
{{- if .Values.tlsSecretName -}}
  {{- $_ := set $gateway "tls" (include "roadstead.certificate" . | fromJson) -}}
{{- end -}}
{{- if or (include "roadstead.users" .) .Values.configData.auth -}}
  {{- $_ := set $gateway "health" (dict "expect" 401) -}}
{{- end -}}
{{- $_ := set $gateway "fallback" (list (printf "dns://%s:5000" (include "roadstead.registry" .))) -}}
{{- $added := dict "cluster" (include "roadstead.config.cluster" . | fromJson) "gateway" $gateway "metadata" (dict "dir" "/var/lib/roadstead") -}}
{{- merge (deepCopy .Values.cluster.gateways.configData) $added (pick .Values.configData "version" "log" "cluster" "proxies" "limits") | toYaml -}}
{{- end -}}

{{- define "roadstead.config.cluster" -}}
{{- dict "metadata" (include "roadstead.peers" . | fromJson | values | sortAlpha) | toJson -}}
{{- end -}}

{{- define "roadstead.certificate" -}}
{{- dict "certificate" "/etc/roadstead/tls/tls.crt" "key" "/etc/roadstead/tls/tls.key" | toJson -}}
{{- end -}}

{{/* Whether the chart mounts a file of users, and whether other pods may read metrics: `true` or nothing. */}}
{{- define "roadstead.users" -}}
{{- if or .Values.secrets.htpasswdSecretRef .Values.secrets.htpasswd -}}true{{- end -}}
{{- end -}}

{{/* Whether the chart mounts the key of a Google service account: `true` or nothing. */}}
{{- define "roadstead.googleKey" -}}
{{- if and (eq .Values.storage "gcs") (or .Values.secrets.gcs.secretRef .Values.secrets.gcs.key) -}}true{{- end -}}
{{- end -}}

{{- define "roadstead.metrics" -}}
{{- if or .Values.metrics.enabled .Values.metrics.serviceMonitor.enabled -}}true{{- end -}}
{{- end -}}
