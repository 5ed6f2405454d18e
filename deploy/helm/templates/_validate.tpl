{{/*
What the schema cannot express or explain. Each template here prints a line for each mistake, with its remedy; `roadstead.prepare`
reports them together.
*/}}

{{/* In Helm, a key with nothing below it removes the default. */}}
{{- define "roadstead.missingValues" -}}
{{- $paths := list "image.repository" "storage" "service.port" "persistence.enabled" -}}
{{- if include "roadstead.ownsVolume" . -}}{{- $paths = concat $paths (list "persistence.size" "persistence.accessMode") -}}{{- end -}}
{{- if .Values.diskCache.enabled -}}{{- $paths = append $paths "diskCache.size" -}}{{- end -}}
{{- if .Values.autoscaling.enabled -}}{{- $paths = append $paths "autoscaling.maxReplicas" -}}{{- end -}}
{{- if .Values.cluster.gateways.autoscaling.enabled -}}{{- $paths = append $paths "cluster.gateways.autoscaling.maxReplicas" -}}{{- end -}}
{{- if .Values.cluster.enabled -}}{{- $paths = concat $paths (list "cluster.members.replicas" "cluster.members.persistence.size") -}}{{- end -}}
{{- range $path := $paths }}
{{- $value := $.Values }}
{{- range splitList "." $path }}{{ $value = get $value . }}{{ end }}
{{- if eq (toString $value) "" }}
{{ $path }} has no value: an empty key, or an empty section, removes the chart's default. Set it, or delete the empty line
{{- else if and (hasSuffix ".size" $path) (not (include "roadstead.amount" $value)) }}
{{ $path }}: {{ $value }} is no quantity of Kubernetes. Write it as 10Gi or 10G
{{- end }}
{{- end }}
{{- end -}}

{{- define "roadstead.mistakes" -}}
{{ include "roadstead.mistakes.cluster" . }}
{{ include "roadstead.mistakes.storage" . }}
{{ include "roadstead.mistakes.access" . }}
{{ include "roadstead.mistakes.replication" . }}
{{ include "roadstead.mistakes.twuni" . }}
{{- range $key, $value := pick .Values "configData" "extraEnvVars" .Values.storage }}
{{ include "roadstead.mistakes.unquoted" (list $key $value) }}
{{- end }}
{{- $taken := ternary (list "node" "members-first" "own-cache") (list "registry") .Values.cluster.enabled }}
{{ include "roadstead.mistakes.pod" (list . "" .Values (include "roadstead.registry.volumes" .) (include "roadstead.registry.mounts" .) $taken) }}
{{- if .Values.cluster.enabled }}
{{- range $part, $values := pick .Values.cluster "members" "gateways" }}
{{ include "roadstead.mistakes.unquoted" (list (print "cluster." $part) (pick $values "configData" "extraEnvVars")) }}
{{- end }}
{{ include "roadstead.mistakes.pod" (list . "cluster.gateways." .Values.cluster.gateways (include "roadstead.gateways.volumes" .) (include "roadstead.gateways.mounts" .) list) }}
{{ include "roadstead.mistakes.pod" (list . "cluster.members." .Values.cluster.members (print (include "roadstead.members.volumes" .) "\n- name: log") (include "roadstead.members.mounts" .) list) }}
{{- end }}
{{- if not (regexMatch "^[a-z][-a-z0-9]*$" (include "roadstead.fullname" .)) }}
{{ include "roadstead.fullname" . }} cannot be the name of a Service: set fullnameOverride to lower-case letters, digits and dashes, with a letter first
{{- end }}
{{- range $prefix, $section := dict "" .Values "cluster.members." .Values.cluster.members "cluster.gateways." .Values.cluster.gateways "service." .Values.service "ingress." .Values.ingress "deployment." .Values.deployment }}
{{- range $field, $labels := pick $section "labels" "podLabels" "nodeSelector" }}
{{- range $key, $value := $labels }}
{{- if not (regexMatch "^([A-Za-z0-9]([-_.A-Za-z0-9]{0,61}[A-Za-z0-9])?)?$" $value) }}
{{ $prefix }}{{ $field }}.{{ $key }}: a label has at most 63 letters and digits, with - _ . between them. Shorten it, or use an annotation
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- if kindIs "float64" .Values.image.tag }}
image.tag is a number, and YAML reads 1.10 as 1.1: put it in quotes
{{- end }}
{{- if and (hasKey .Values.podDisruptionBudget "minAvailable") (hasKey .Values.podDisruptionBudget "maxUnavailable") }}
podDisruptionBudget has minAvailable and maxUnavailable, and Kubernetes takes only one: remove the other
{{- end }}
{{- end -}}

{{/*
Texts that Helm has read as something else, so that their spelling is lost: `list PATH VALUE`. The integers of --set are exact, and
no float64. A message has no value, which may be a secret.
*/}}
{{- define "roadstead.mistakes.unquoted" -}}
{{- $path := first . }}
{{- $value := last . }}
{{- if kindIs "map" $value }}
{{- range $key, $inner := $value }}{{ include "roadstead.mistakes.unquoted" (list (print $path "." $key) $inner) }}{{ end }}
{{- else if kindIs "slice" $value }}
{{- range $index, $inner := $value }}{{ include "roadstead.mistakes.unquoted" (list (printf "%s[%d]" $path $index) $inner) }}{{ end }}
{{- else }}
{{- $names := "account|tags|repositories|pinned|prefix|users|groups|groups\\..+|ignorepulls|audience|issuer|service|(user|groups)claim" }}
{{- $logins := "[a-z]*(username|password|secret|token)|(access|secret|account|encryption|eab\\.)key|(client|tenant|key|keypair)_?id" }}
{{- $isText := regexMatch (printf "(?i)\\.(%s|%s)(\\[[0-9]+\\])?$" $names $logins) $path }}
{{- if kindIs "float64" $value }}
{{- if or $isText (contains "].claims." $path) }}
{{ $path }} is a number, and YAML reads 1.10 as 1.1 and 010 as 8: put it in quotes
{{- else if or (ge $value 0x1p53) (le $value -0x1p53) }}
{{ $path }} is a number so large that Helm changes its last digits: put it in quotes
{{- end }}
{{- else if and $isText (kindIs "bool" $value) }}
{{ $path }} is a boolean, as YAML reads y, n, yes, no, on and off: put it in quotes
{{- end }}
{{- end }}
{{- end -}}

{{/* The values that name a bucket although the images go to a volume, as JSON, each with its driver. */}}
{{- define "roadstead.unusedBuckets" -}}
{{- $found := dict -}}
{{- range $path, $driver := dict "s3.bucket" "s3" "gcs.bucket" "gcs" "azure.container" "azure" "secrets.azure.container" "azure" -}}
  {{- $value := $.Values -}}
  {{- range splitList "." $path -}}{{- $value = get (default dict $value) . -}}{{- end -}}
  {{- if and $value (eq $.Values.storage "filesystem") -}}{{- $_ := set $found $path $driver -}}{{- end -}}
{{- end -}}
{{- toJson $found -}}
{{- end -}}

{{- define "roadstead.mistakes.cluster" -}}
{{- $tls := dig "cluster" "tls" "" .Values.configData }}
{{- if .Values.cluster.enabled }}
{{- if not (or .Values.secrets.clusterSecretRef $tls) }}
secrets.clusterSecretRef is missing: create a Secret, and set its name here. kubectl create secret generic cluster --from-literal=secret="$(openssl rand -base64 32)"
{{- end }}
{{- with .Values.secrets.previousClusterSecretRef }}
{{- if $tls }}
secrets.previousClusterSecretRef has no effect with configData.cluster.tls: remove it
{{- else if eq . $.Values.secrets.clusterSecretRef }}
secrets.previousClusterSecretRef is the same as secrets.clusterSecretRef: create another Secret with the new value, and set its name as secrets.clusterSecretRef
{{- end }}
{{- end }}
{{- if eq .Values.storage "filesystem" }}
{{- if not .Values.persistence.enabled }}
persistence.enabled: the nodes of a cluster share their storage. Set storage to s3, azure or gcs, or use a volume
{{- else if not (or .Values.persistence.existingClaim (eq .Values.persistence.accessMode "ReadWriteMany")) }}
persistence.accessMode: the nodes of a cluster share their storage. Set storage to s3, azure or gcs, or for a new volume accessMode: ReadWriteMany. A volume that exists keeps its mode: see "From one registry to a cluster" in docs/kubernetes.md
{{- end }}
{{- end }}
{{- else if or .Values.autoscaling.enabled (gt (int .Values.replicaCount) 1) }}
replicaCount, autoscaling.enabled: a single registry has its storage for itself. Set cluster.enabled: true for more pods
{{- end }}
{{- end -}}

{{- define "roadstead.mistakes.storage" -}}
{{- $storage := .Values.storage }}
{{- $driver := include "roadstead.config.driver" . | fromJson }}
{{- if .Values.storageIsDefault }}
{{- range $path, $kind := include "roadstead.unusedBuckets" . | fromJson }}
{{ $path }} is set, but storage is not, so the images would go to a volume. Set storage: {{ $kind }}, or storage: filesystem to keep the volume
{{- end }}
{{- end }}
{{- $s3 := default dict .Values.s3 }}
{{- if and (eq $storage "s3") $s3.rootDirectory (not $s3.rootdirectory) (not (include "roadstead.installedConfig" .)) }}
s3.rootDirectory: twuni's chart ignores this spelling. If that chart wrote the bucket, its images are at the top: remove the value. Otherwise write s3.rootdirectory
{{- end }}
{{- if and .Values.secrets.gcs.wasEncoded (not (fromJson .Values.secrets.gcs.key | default dict).type) }}
gcs.encodedkey is not the key file of a service account in base64. Remove it; for a key, set secrets.gcs.secretRef or secrets.gcs.key
{{- end }}
{{- if eq $storage "swift" }}
storage: there is no driver for Swift. Use its S3 API, with storage: s3 and s3.regionendpoint
{{- end }}
{{- range $key := get (dict "s3" (list "bucket") "azure" (list "accountname" "container") "gcs" (list "bucket")) $storage | default list }}
{{- if not (get $driver $key) }}
{{ $storage }}.{{ $key }} is missing
{{- end }}
{{- end }}
{{- with .Values.secrets }}
{{- if and (eq $storage "s3") (not .s3.secretRef) (ne (empty .s3.accessKey) (empty .s3.secretKey)) }}
secrets.s3 has only one of accessKey and secretKey: set both, or neither if the pods have a role
{{- end }}
{{- end }}
{{- if and (eq $storage "azure") (not (or .Values.secrets.azure.secretRef .Values.secrets.azure.accountKey $driver.accountkey $driver.credentials .Values.extraEnvVars .Values.extraEnvFrom)) }}
there is no login to Azure: set secrets.azure.secretRef, or for a workload identity azure.credentials.type: default_credentials
{{- end }}
{{- range $key, $_ := omit (pick .Values.configData.storage "filesystem" "inmemory" "s3" "s3aws" "azure" "gcs" "swift" "oss") $storage }}
configData.storage.{{ $key }}: choose the driver with the value storage, which is {{ $storage }} now (filesystem, s3, azure or gcs), or remove this section
{{- end }}
{{- if and .Values.diskCache.enabled (eq $storage "filesystem") }}
diskCache.enabled: the cache is for a bucket. Set storage to s3, azure or gcs, or switch it off
{{- end }}
{{- with .Values.persistence.subPath }}
{{- if and (eq $storage "filesystem") (or (hasPrefix "/" .) (has ".." (splitList "/" .))) }}
persistence.subPath is a directory within the volume: write it without a leading / and without ..
{{- end }}
{{- end }}
{{- end -}}

{{- define "roadstead.mistakes.access" -}}
{{- if and .Values.secrets.htpasswd (not (regexMatch "(?m)^[^:\\s]+:\\$2[aby]\\$" .Values.secrets.htpasswd)) }}
secrets.htpasswd is the content of the file, lines from `htpasswd -nbB USER PASSWORD`. For a file: --set-file secrets.htpasswd=FILE
{{- end }}
{{- if include "roadstead.users" . }}
{{- range $kind, $_ := pick (default dict .Values.configData.auth) "token" "silly" }}
configData.auth.{{ $kind }}: a registry has one kind of login. Remove this section, or secrets.htpasswd and secrets.htpasswdSecretRef
{{- end }}
{{- end }}
{{- if not (regexMatch "^(0\\.0\\.0\\.0|\\[::\\])?:5000$" (default ":5000" .Values.configData.http.addr | toString)) }}
configData.http.addr: the pods listen on :5000. Remove it, and set the clients' port as service.port
{{- end }}
{{- $proxyHeaders := dict "configData.http.proxyprotocol" .Values.configData.http.proxyprotocol }}
{{- if .Values.cluster.enabled }}
{{- $_ := set $proxyHeaders "cluster.gateways.configData.gateway.proxyprotocol.accept" (((.Values.cluster.gateways.configData).gateway).proxyprotocol).accept }}
{{- end }}
{{- range $path, $value := $proxyHeaders }}
{{- if regexMatch "(?i)^(true|yes|y|on)$" (toString $value) }}
{{ $path }}: the kubelet's probes send no PROXY header, so the pods would never become ready. Remove it. To see the clients' addresses, let a Gateway or an Ingress controller take the header, and use httpRoute or ingress
{{- end }}
{{- end }}
{{- range .Values.extraEnvVars }}
{{- if and (eq .name "REGISTRY_HTTP_DEBUG_ADDR") .value (not (include "roadstead.metrics" $)) (not (regexMatch "^(localhost|127\\.|\\[::1\\])" (toString .value))) }}
extraEnvVars: REGISTRY_HTTP_DEBUG_ADDR opens an address to other pods that has no login, and can make the registry read-only. Remove it, or set metrics.enabled and networkPolicy.enabled
{{- end }}
{{- end }}
{{- with .Values.service }}
{{- if and $.Values.cluster.enabled (eq (include "roadstead.scheme" $) "HTTPS") (eq (int .redirectPort) (int .port)) }}
service.redirectPort is the same as service.port: choose another, such as 80 beside 443
{{- end }}
{{- if and (eq (toString .clusterIP) "None") (ne (default "ClusterIP" .type) "ClusterIP") }}
service.clusterIP: a Service of the type {{ .type }} needs an address. Remove None
{{- end }}
{{- end }}
{{- with .Values.ingress }}
{{- if .enabled }}
{{- if not .hosts }}
ingress.hosts is empty: name the registry, for example [registry.example.com]
{{- end }}
{{- range .hosts }}
{{- if or (not (regexMatch "^((\\*\\.)?[a-z0-9]([-.a-z0-9]*[a-z0-9])?)?$" .)) (regexMatch "^[0-9]+(\\.[0-9]+){3}$" .) }}
ingress.hosts: {{ . }} is no DNS name. Write it in lower case, without scheme, port and path
{{- end }}
{{- end }}
{{- $class := get (default dict .annotations) "kubernetes.io/ingress.class" }}
{{- if and $class .className (ne $class .className) }}
ingress.className is {{ .className }}, and the annotation kubernetes.io/ingress.class is {{ $class }}: remove one of them
{{- end }}
{{- if not (hasPrefix "/" (default "/" .path)) }}
ingress.path must begin with /
{{- end }}
{{- end }}
{{- end }}
{{- if and .Values.httpRoute.enabled (not .Values.httpRoute.parentRefs) }}
httpRoute.parentRefs is empty: name the Gateway, for example [{name: public, namespace: gateways}]
{{- end }}
{{- if and .Values.httpRoute.enabled (eq (include "roadstead.scheme" .) "HTTPS") (not (include "roadstead.certifiedName" .)) }}
httpRoute: the registry serves HTTPS, so the Gateway needs the name in its certificate. Put that name, without a wildcard, into httpRoute.hostnames or externalURL, or remove tlsSecretName and leave TLS to the Gateway
{{- end }}
{{- end -}}

{{/* Values of twuni/docker-registry.helm that cannot have their effect here. */}}
{{- define "roadstead.mistakes.twuni" -}}
{{- if and (regexMatch "^registry$|(^|/)(docker.io/registry|library/registry|distribution/distribution)$" .Values.image.repository) (regexMatch "^[23](\\.|$)" (toString .Values.image.tag)) }}
image.repository, image.tag: {{ .Values.image.repository }}:{{ .Values.image.tag }} is the CNCF registry. Name an image of Roadstead, built from deploy/image/Dockerfile
{{- end }}
{{- if and .Values.proxy.enabled .Values.proxy.remoteurl (kindIs "map" .Values.configData.proxy) }}
{{- if ne (default .Values.proxy.remoteurl .Values.configData.proxy.remoteurl | toString | trimSuffix "/") (trimSuffix "/" .Values.proxy.remoteurl) }}
configData.proxy.remoteurl differs from proxy.remoteurl (by default Docker Hub), and a login could reach the wrong registry. Remove it, and name the registry as proxy.remoteurl
{{- end }}
{{- end }}
{{- with .Values.garbageCollect }}
{{- if .enabled }}
garbageCollect: the registry collects while it serves, without a CronJob. Replace this section with configData.gc: {interval: 24h, untagged: {{ dig "deleteUntagged" true . }}}
{{- end }}
{{- end }}
{{- with .Values.updateStrategy }}
{{- if $.Values.cluster.enabled }}
{{- if ne (default "RollingUpdate" .type) "RollingUpdate" }}
updateStrategy: a cluster replaces its pods one by one. Remove it; cluster.recreateNodes stops all nodes first
{{- end }}
{{- else if ne (toString .type) "Recreate" }}
updateStrategy: a single registry has its storage for itself, so the old pod ends first. Remove it; for upgrades without a pause, set cluster.enabled: true
{{- end }}
{{- end }}
{{- if ne (default .Release.Namespace .Values.namespace) .Release.Namespace }}
namespace: the objects are in the namespace of the release. Remove this value, and run helm with --namespace {{ .Values.namespace }}
{{- end }}
{{- range .Values.extraVolumeMounts }}
{{- if regexMatch "^/etc/(distribution|docker/registry)/config.yml$" (toString .mountPath) }}
extraVolumeMounts: the registry does not read {{ .mountPath }}. Remove the mount, and write the file's settings in configData
{{- end }}
{{- end }}
{{- end -}}

{{/* `list . PREFIX VALUES VOLUMES MOUNTS CONTAINERS`: the values of one kind of pod, and all that the pod has. */}}
{{- define "roadstead.mistakes.pod" -}}
{{- $root := first . }}
{{- $prefix := index . 1 }}
{{- $values := index . 2 }}
{{- $volumes := list }}
{{- range index . 3 | fromYamlArray }}
{{- if has .name $volumes }}
{{ $prefix }}extraVolumes: the pod already has a volume with the name {{ .name }}. Choose another, also in {{ $prefix }}extraVolumeMounts
{{- end }}
{{- $volumes = append $volumes .name }}
{{- end }}
{{- $paths := list }}
{{- $mounts := index . 4 | fromYamlArray }}
{{- range $mounts }}
{{- if has .mountPath $paths }}
{{ $prefix }}extraVolumeMounts: the pod already has a volume at {{ .mountPath }}. Choose another path{{ if eq .mountPath "/var/lib/registry" }}, or name the claim of the images as persistence.existingClaim{{ end }}
{{- end }}
{{- $paths = append $paths .mountPath }}
{{- end }}
{{- range $values.initContainers }}
{{- $mounts = concat $mounts (default list .volumeMounts) }}
{{- if has .name (last $) }}
initContainers: the chart has a container with the name {{ .name }}. Choose another
{{- end }}
{{- end }}
{{- range $mounts }}
{{- if not (has .name $volumes) }}
{{ $prefix }}extraVolumes lacks the volume {{ .name }}, which a container mounts at {{ .mountPath }}: add it, or mount one of {{ uniq $volumes | join ", " }}
{{- end }}
{{- end }}
{{- range $key, $_ := pick (default dict $values.podLabels) "app" "app.kubernetes.io/name" "app.kubernetes.io/instance" }}
{{- if or (eq $key "app") (include "roadstead.metrics" $root) }}
{{ $prefix }}podLabels: Services find the pods by the label {{ $key }}. Remove it
{{- end }}
{{- end }}
{{- range $kind, $amounts := pick $values.resources "requests" "limits" }}
{{- range $key, $amount := $amounts }}
{{- if not (include "roadstead.amount" $amount) }}
{{ $prefix }}resources.{{ $kind }}.{{ $key }}: {{ $amount }} is no quantity of Kubernetes. Write it as 512Mi, 2Gi or 500m
{{- else if and (eq $kind "requests") (include "roadstead.exceeds" (list $amount (dig "limits" $key "" $values.resources))) }}
{{ $prefix }}resources.requests.{{ $key }} is above its limit: lower it, or raise {{ $prefix }}resources.limits.{{ $key }}
{{- end }}
{{- end }}
{{- end }}
{{- with $values.autoscaling }}
{{- if and .enabled (gt (int .minReplicas) (int .maxReplicas)) }}
{{ $prefix }}autoscaling.minReplicas ({{ .minReplicas }}) is above maxReplicas ({{ .maxReplicas }}): set both
{{- end }}
{{- end }}
{{- end -}}
