{{/*
The settings that all nodes must share, as JSON: `list CONFIGURATION POD_VARIABLES ENV_FROM`. For the HTTP secret, see
`roadstead.httpSecrets`.
*/}}
{{- define "roadstead.shared" -}}
{{- $config := index . 0 | fromYaml -}}
{{- $auth := keys (default dict $config.auth) -}}
{{- $store := dict -}}
{{- $clusterSecret := list (dig "cluster" "secret" "" $config) nil -}}
{{- $previousClusterSecret := list (dig "cluster" "previoussecret" "" $config) nil -}}
{{- range $driver, $settings := pick (default dict $config.storage) "filesystem" "s3" "azure" "gcs" -}}
  {{- $root := default "" $settings.rootdirectory | toString | trimAll "/" -}}
  {{- $_ := set $store $driver (list $root (pick $settings "bucket" "accountname" "container")) -}}
{{- end -}}
{{- range index . 1 -}}
  {{- $value := list (default "" .value) .valueFrom -}}
  {{- if regexMatch "^REGISTRY_AUTH_(HTPASSWD|TOKEN|SILLY)" .name -}}
    {{- $auth = append $auth (index (splitList "_" .name) 2 | lower) -}}
  {{- else if eq .name "REGISTRY_CLUSTER_SECRET" -}}
    {{- $clusterSecret = $value -}}
  {{- else if eq .name "REGISTRY_CLUSTER_PREVIOUSSECRET" -}}
    {{- $previousClusterSecret = $value -}}
  {{- else if regexMatch "^REGISTRY_STORAGE_.*_(BUCKET|ACCOUNTNAME|CONTAINER|ROOTDIRECTORY)$" .name -}}
    {{- $_ := set $store .name $value -}}
  {{- end -}}
{{- end -}}
{{- $auth = without $auth "none" | uniq | sortAlpha | join " " | default "none" -}}
{{- dict "auth" $auth "envFrom" (default list (index . 2)) "store" $store "clusterSecret" $clusterSecret "previousClusterSecret" $previousClusterSecret | toJson -}}
{{- end -}}

{{/*
http.secret and http.previoussecret of a node, as JSON: `list . CONFIGURATION POD_VARIABLES OWN_SECRET READS`. A Secret that is
not read, or cannot be, is known by its name.
*/}}
{{- define "roadstead.httpSecrets" -}}
{{- $root := first . -}}
{{- $own := index . 3 -}}
{{- $secrets := pick (index . 1 | fromYaml | dig "http" dict) "secret" "previoussecret" -}}
{{- range $variable := index . 2 -}}
  {{- with get (dict "REGISTRY_HTTP_SECRET" "secret" "REGISTRY_HTTP_PREVIOUSSECRET" "previoussecret") $variable.name -}}
    {{- $text := $variable.value -}}
    {{- with dig "valueFrom" "secretKeyRef" "" $variable -}}
      {{- if last $ -}}
        {{- $text = lookup "v1" "Secret" $root.Release.Namespace (toString .name) | dig "data" .key "" | b64dec -}}
      {{- end -}}
      {{- if and $own (eq (toString .name) (include "roadstead.fullname" $root)) -}}
        {{- $text = get $own .key -}}
      {{- end -}}
      {{- $text = default (printf "Secret %v, key %v" .name .key) $text -}}
    {{- end -}}
    {{- $_ := set $secrets . $text -}}
  {{- end -}}
{{- end -}}
{{- $secret := default "generated" $secrets.secret | toString -}}
{{- dict "secret" $secret "previous" (default $secret $secrets.previoussecret | toString) | toJson -}}
{{- end -}}

{{/* How many clients a kind of `auth` refuses, as a rank. `silly` accepts any credentials. */}}
{{- define "roadstead.strictness" -}}
{{- get (dict "none" "0" "silly" "1") . | default "2" -}}
{{- end -}}

{{/* The kind of `auth` of the new pods. */}}
{{- define "roadstead.authKind" -}}
{{- $env := include "roadstead.registry.env" . | fromYamlArray -}}
{{- get (include "roadstead.shared" (list (include "roadstead.config.registry" .) $env list) | fromJson) "auth" -}}
{{- end -}}

{{/* The registry's installed config.yml; empty if Helm finds none. Charts up to 1.2.0 have it in a ConfigMap. */}}
{{- define "roadstead.installedConfig" -}}
{{- $name := include "roadstead.registry" . -}}
{{- $config := lookup "v1" "Secret" .Release.Namespace (print $name "-config") | dig "data" "config.yml" "" | b64dec -}}
{{- or $config (lookup "v1" "ConfigMap" .Release.Namespace $name | dig "data" "config.yml" "") -}}
{{- end -}}

{{/* The shared settings of the running nodes and of the new ones, as JSON with `old` and `new`; empty if Helm finds no nodes. */}}
{{- define "roadstead.beforeAndAfter" -}}
{{- $name := include "roadstead.registry" . -}}
{{- $nodes := lookup "apps/v1" "Deployment" .Release.Namespace $name -}}
{{- $config := and $nodes (include "roadstead.installedConfig" .) -}}
{{- $both := dict -}}
{{- if $config -}}
  {{- $pod := $nodes.spec.template.spec -}}
  {{- $node := first $pod.containers -}}
  {{- $old := include "roadstead.shared" (list $config $node.env $node.envFrom) | fromJson -}}
  {{- $_ := set $old "volume" (include "roadstead.dataVolume" (list $pod.volumes $node.volumeMounts)) -}}
  {{- $_ := set $old "http" (include "roadstead.httpSecrets" (list . $config $node.env dict true) | fromJson) -}}
  {{- $config = include "roadstead.config.registry" . -}}
  {{- $env := include "roadstead.registry.env" . | fromYamlArray -}}
  {{- $new := include "roadstead.shared" (list $config $env .Values.extraEnvFrom) | fromJson -}}
  {{- $_ := set $new "volume" (include "roadstead.newDataVolume" .) -}}
  {{- $_ := set $new "http" (include "roadstead.httpSecrets" (list . $config $env (include "roadstead.secretData" . | fromYaml) true) | fromJson) -}}
  {{- $both = dict "old" $old "new" $new -}}
{{- end -}}
{{- toJson $both -}}
{{- end -}}

{{/* Whether all nodes have to stop before a new one starts: `true` or nothing. */}}
{{- define "roadstead.stopsAllNodes" -}}
{{- $stops := .Values.cluster.recreateNodes -}}
{{- with include "roadstead.beforeAndAfter" . | fromJson -}}
  {{- $isOtherKind := and (eq (include "roadstead.strictness" .old.auth) (include "roadstead.strictness" .new.auth)) (ne .old.auth .new.auth) -}}
  {{- $stops = or $stops $isOtherKind (not (deepEqual .old.envFrom .new.envFrom)) -}}
{{- end -}}
{{- if $stops -}}true{{- end -}}
{{- end -}}

{{/* The steps for changes that a restart of the nodes does not complete. */}}
{{- define "roadstead.changes.shared" -}}
{{- $kubectl := printf "kubectl -n %s" .Release.Namespace }}
{{- $delete := printf "%s delete --cascade=foreground deployment/%s" $kubectl (include "roadstead.registry" .) }}
{{- with include "roadstead.beforeAndAfter" . | fromJson }}
{{- if not (or (deepEqual .old.clusterSecret .new.clusterSecret) (deepEqual .old.clusterSecret .new.previousClusterSecret) (deepEqual .old.previousClusterSecret .new.clusterSecret)) }}
the secret of the cluster changes, and processes with different secrets cannot connect. Set secrets.previousClusterSecretRef to the Secret that they have now, and remove it with a second upgrade when `roadstead cluster status` says so.
If that Secret is lost, or for a change to or from cluster.tls, stop them all, and repeat this command; their volumes stay:
  {{ $delete }} deployment/{{ include "roadstead.gateways" $ }} statefulset/{{ include "roadstead.members" $ }}
{{- else if or (not (deepEqual .old.store .new.store)) (ne .old.volume .new.volume) }}
the storage changes, and the running nodes would go on writing to the old one. Stop them, copy the images and the file roadstead/store, and repeat this command:
  {{ $delete }}
{{- end }}
{{- if not $.Values.cluster.recreateNodes }}
{{- if lt (include "roadstead.strictness" .new.auth) (include "roadstead.strictness" .old.auth) }}
the login changes from {{ .old.auth }} to {{ .new.auth }}: every client could push, pull and delete. If that is intended, allow it, and repeat this command once with --set cluster.recreateNodes=true:
  {{ $kubectl }} exec {{ include "roadstead.members" $ }}-1 -- roadstead cluster allow-auth {{ .new.auth }} --config /etc/roadstead/config/config.yml
{{- end }}
{{- if not (or (has .old.http.secret (values .new.http)) (has .new.http.secret (values .old.http))) }}
the HTTP secret changes, and new nodes would not accept the uploads and tokens of the running ones. Change it in two upgrades:
  1. with the present value as secrets.previousHaSharedSecret (the word generated, if there is none), or its Secret as secrets.previousHaSharedSecretRef
  2. without that, when `roadstead cluster status` says that it is safe
Or stop all nodes at once, and lose the open uploads: --set cluster.recreateNodes=true
{{- end }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "roadstead.newDataVolume" -}}
{{- include "roadstead.dataVolume" (list (include "roadstead.registry.volumes" . | fromYamlArray) (include "roadstead.registry.mounts" . | fromYamlArray)) -}}
{{- end -}}

{{/* The claim and the directory of the images: `list VOLUMES MOUNTS`. */}}
{{- define "roadstead.dataVolume" -}}
{{- range first . -}}{{- if eq .name "data" -}}{{- dig "persistentVolumeClaim" "claimName" "" . -}}{{- end -}}{{- end -}}
{{- range last . -}}{{- if eq .name "data" -}}/{{- default "" .subPath -}}{{- end -}}{{- end -}}
{{- end -}}
