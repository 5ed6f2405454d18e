{{/* Reports contradictions that the schema cannot express, all at once and with their remedies. */}}
{{- define "roadstead.validate" -}}
{{- $mistakes := list -}}
{{- $values := .Values -}}
{{- if $values.cluster.enabled -}}
  {{- if not (or $values.secrets.clusterSecretRef (dig "cluster" "tls" "" $values.configData)) -}}
    {{- $mistakes = append $mistakes "secrets.clusterSecretRef is missing: create a Secret, and set its name here. kubectl create secret generic cluster --from-literal=secret=\"$(openssl rand -base64 32)\"" -}}
  {{- end -}}
  {{- with $values.secrets.previousClusterSecretRef -}}
    {{- if dig "cluster" "tls" "" $values.configData -}}
      {{- $mistakes = append $mistakes "secrets.previousClusterSecretRef has no effect with configData.cluster.tls: remove it" -}}
    {{- else if eq . $values.secrets.clusterSecretRef -}}
      {{- $mistakes = append $mistakes "secrets.previousClusterSecretRef is the same as secrets.clusterSecretRef: create another Secret with the new value, and set its name as secrets.clusterSecretRef" -}}
    {{- end -}}
  {{- end -}}
  {{- if eq $values.storage "filesystem" -}}
    {{- if not $values.persistence.enabled -}}
      {{- $mistakes = append $mistakes "persistence.enabled: the nodes of a cluster share their storage. Set storage to s3, azure or gcs, or use a volume" -}}
    {{- else if not (or $values.persistence.existingClaim (eq $values.persistence.accessMode "ReadWriteMany")) -}}
      {{- $mistakes = append $mistakes "persistence.accessMode: the nodes of a cluster share their storage. Set storage to s3, azure or gcs, or accessMode: ReadWriteMany" -}}
    {{- end -}}
  {{- end -}}
{{- else -}}
  {{- if or $values.autoscaling.enabled (gt (int (default 1 $values.replicaCount)) 1) -}}
    {{- $mistakes = append $mistakes "replicaCount, autoscaling.enabled: a single registry has its storage for itself. Set cluster.enabled: true for more pods" -}}
  {{- end -}}
{{- end -}}
{{- $driver := include "roadstead.config.driver" . | fromJson -}}
{{- range $key := get (dict "s3" (list "bucket") "azure" (list "accountname" "container") "gcs" (list "bucket")) $values.storage | default list -}}
  {{- if not (get $driver $key) -}}
    {{- $mistakes = append $mistakes (printf "%s.%s is missing" $values.storage $key) -}}
  {{- end -}}
{{- end -}}
{{- if eq $values.storage "azure" -}}
  {{- $key := or $values.secrets.azure.secretRef $values.secrets.azure.accountKey -}}
  {{- if not (or $key $driver.credentials $values.extraEnvVars $values.extraEnvFrom) -}}
    {{- $mistakes = append $mistakes "there is no login to Azure: set secrets.azure.secretRef, or for a workload identity azure.credentials.type: default_credentials" -}}
  {{- end -}}
{{- end -}}
{{- range $key := keys (default dict $values.configData.storage) | sortAlpha -}}
  {{- if has $key (list "filesystem" "inmemory" "s3" "s3aws" "azure" "gcs" "swift" "oss") -}}
    {{- $mistakes = append $mistakes (printf "configData.storage.%s: choose the driver with the value storage, and write its settings in the value of its name" $key) -}}
  {{- end -}}
{{- end -}}
{{- if and $values.secrets.htpasswd (not (regexMatch "(?m)^[^:\\s]+:\\$2[aby]\\$" $values.secrets.htpasswd)) -}}
  {{- $mistakes = append $mistakes "secrets.htpasswd is the content of the file, lines from `htpasswd -nbB USER PASSWORD`. For a file: --set-file secrets.htpasswd=FILE" -}}
{{- end -}}
{{- if and $values.diskCache.enabled (eq $values.storage "filesystem") -}}
  {{- $mistakes = append $mistakes "diskCache.enabled: the cache is for a bucket. Set storage to s3, azure or gcs, or switch it off" -}}
{{- end -}}
{{- if and $values.ingress.enabled (not $values.ingress.hosts) -}}
  {{- $mistakes = append $mistakes "ingress.hosts is empty: name the registry, for example [registry.example.com]" -}}
{{- end -}}
{{- if and $values.httpRoute.enabled (not $values.httpRoute.parentRefs) -}}
  {{- $mistakes = append $mistakes "httpRoute.parentRefs is empty: name the Gateway, for example [{name: public, namespace: gateways}]" -}}
{{- end -}}
{{- with $mistakes -}}
  {{- fail (printf "\n  %s\n" (join "\n  " .)) -}}
{{- end -}}
{{- end -}}
