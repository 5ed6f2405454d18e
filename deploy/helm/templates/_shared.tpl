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
http.secret and http.previoussecret of a node, as JSON: `list . CONFIGURATION POD_VARIABLES OWN_SECRET`. A Secret that cannot be
read is known by its name.
*/}}
{{- define "roadstead.httpSecrets" -}}
{{- $root := first . -}}
{{- $own := last . -}}
{{- $secrets := pick (index . 1 | fromYaml | dig "http" dict) "secret" "previoussecret" -}}
{{- range $variable := index . 2 -}}
  {{- with get (dict "REGISTRY_HTTP_SECRET" "secret" "REGISTRY_HTTP_PREVIOUSSECRET" "previoussecret") $variable.name -}}
    {{- $text := $variable.value -}}
    {{- with dig "valueFrom" "secretKeyRef" "" $variable -}}
      {{- $text = lookup "v1" "Secret" $root.Release.Namespace (toString .name) | dig "data" .key "" | b64dec -}}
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

{{/*
Compares the shared settings with those of the running nodes: `true` if all nodes have to stop before a new one starts, else
nothing. Refuses changes that a restart of the nodes does not complete. Finds no nodes where Helm has no access to Kubernetes.
*/}}
{{- define "roadstead.stopsAllNodes" -}}
{{- $name := include "roadstead.registry" . -}}
{{- $namespace := .Release.Namespace -}}
{{- $nodes := lookup "apps/v1" "Deployment" $namespace $name -}}
{{- $map := lookup "v1" "ConfigMap" $namespace $name -}}
{{- if and $nodes $map -}}
  {{- $pod := $nodes.spec.template.spec -}}
  {{- $node := first $pod.containers -}}
  {{- $config := include "roadstead.config.registry" . -}}
  {{- $env := include "roadstead.registry.env" . | fromYamlArray -}}
  {{- $old := include "roadstead.shared" (list (get $map.data "config.yml") $node.env $node.envFrom) | fromJson -}}
  {{- $new := include "roadstead.shared" (list $config $env .Values.extraEnvFrom) | fromJson -}}
  {{- $oldVolume := include "roadstead.dataVolume" (list $pod.volumes $node.volumeMounts) -}}
  {{- $newVolume := include "roadstead.dataVolume" (list (include "roadstead.registry.volumes" . | fromYamlArray) (include "roadstead.registry.mounts" . | fromYamlArray)) -}}
  {{- $delete := printf "kubectl -n %s delete --cascade=foreground deployment/%s" $namespace $name -}}
  {{- $isRolling := or (deepEqual $old.clusterSecret $new.clusterSecret) (deepEqual $old.clusterSecret $new.previousClusterSecret) (deepEqual $old.previousClusterSecret $new.clusterSecret) -}}
  {{- if not $isRolling -}}
    {{- fail (printf "\n  the secret of the cluster changes, and processes with different secrets cannot connect. Set secrets.previousClusterSecretRef to the Secret that they have now, and remove it with a second upgrade when `roadstead cluster status` says so.\n  If that Secret is lost, or for a change to or from cluster.tls, stop them all, and repeat this command; their volumes stay:\n    %s deployment/%s statefulset/%s\n" $delete (include "roadstead.gateways" .) (include "roadstead.members" .)) -}}
  {{- else if or (not (deepEqual $old.store $new.store)) (ne $oldVolume $newVolume) -}}
    {{- fail (printf "\n  the storage changes, and the running nodes would go on writing to the old one. Stop them, copy the images, and repeat this command:\n    %s\n" $delete) -}}
  {{- end -}}
  {{- $oldRank := include "roadstead.strictness" $old.auth -}}
  {{- $newRank := include "roadstead.strictness" $new.auth -}}
  {{- if not .Values.cluster.recreateNodes -}}
    {{- if lt $newRank $oldRank -}}
      {{- fail (printf "\n  the login changes from %s to %s: every client could push, pull and delete. If that is intended, allow it, and repeat this command once with --set cluster.recreateNodes=true:\n    kubectl -n %s exec %s-1 -- roadstead cluster allow-auth %s --config /etc/roadstead/config/config.yml\n" $old.auth $new.auth $namespace (include "roadstead.members" .) $new.auth) -}}
    {{- end -}}
    {{- $before := include "roadstead.httpSecrets" (list . (get $map.data "config.yml") $node.env dict) | fromJson -}}
    {{- $after := include "roadstead.httpSecrets" (list . $config $env (include "roadstead.secretData" . | fromYaml)) | fromJson -}}
    {{- if not (or (has $before.secret (values $after)) (has $after.secret (values $before))) -}}
      {{- fail "\n  the HTTP secret changes, and new nodes would not accept the uploads and tokens of the running ones. Change it in two upgrades:\n    1. with the present value as secrets.previousHaSharedSecret (the word generated, if there is none), or its Secret as secrets.previousHaSharedSecretRef\n    2. without that, when `roadstead cluster status` says that it is safe\n  Or stop all nodes at once, and lose the open uploads: --set cluster.recreateNodes=true\n" -}}
    {{- end -}}
  {{- end -}}
  {{- $isOtherKind := and (eq $oldRank $newRank) (ne $old.auth $new.auth) -}}
  {{- if or $isOtherKind (not (deepEqual $old.envFrom $new.envFrom)) -}}true{{- end -}}
{{- end -}}
{{- end -}}

{{/* The claim and the directory of the images: `list VOLUMES MOUNTS`. */}}
{{- define "roadstead.dataVolume" -}}
{{- range first . -}}{{- if eq .name "data" -}}{{- dig "persistentVolumeClaim" "claimName" "" . -}}{{- end -}}{{- end -}}
{{- range last . -}}{{- if eq .name "data" -}}/{{- default "" .subPath -}}{{- end -}}{{- end -}}
{{- end -}}
