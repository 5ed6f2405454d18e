{{/*
The settings that all nodes must share, as JSON: `list CONFIGURATION POD_VARIABLES ENV_FROM SECRET`. A node with other ones does
not start beside the running nodes.
*/}}
{{- define "roadstead.shared" -}}
{{- $config := index . 0 | fromYaml -}}
{{- $auth := keys (default dict $config.auth) -}}
{{- $secret := list (dig "http" "secret" "" $config) (index . 3) -}}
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
  {{- else if eq .name "REGISTRY_HTTP_SECRET" -}}
    {{- $secret = append $secret $value -}}
  {{- else if eq .name "REGISTRY_CLUSTER_SECRET" -}}
    {{- $clusterSecret = $value -}}
  {{- else if eq .name "REGISTRY_CLUSTER_PREVIOUSSECRET" -}}
    {{- $previousClusterSecret = $value -}}
  {{- else if regexMatch "^REGISTRY_STORAGE_.*_(BUCKET|ACCOUNTNAME|CONTAINER|ROOTDIRECTORY)$" .name -}}
    {{- $_ := set $store .name $value -}}
  {{- end -}}
{{- end -}}
{{- $login := list (uniq $auth | sortAlpha) $secret (default list (index . 2)) -}}
{{- dict "login" $login "store" $store "clusterSecret" $clusterSecret "previousClusterSecret" $previousClusterSecret | toJson -}}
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
  {{- $secret := lookup "v1" "Secret" $namespace (include "roadstead.fullname" .) | dig "data" "haSharedSecret" "" | b64dec -}}
  {{- $old := include "roadstead.shared" (list (get $map.data "config.yml") $node.env $node.envFrom $secret) | fromJson -}}
  {{- $secret = include "roadstead.secretData" . | fromYaml | dig "haSharedSecret" "" -}}
  {{- $env := include "roadstead.registry.env" . | fromYamlArray -}}
  {{- $new := include "roadstead.shared" (list (include "roadstead.config.registry" .) $env .Values.extraEnvFrom $secret) | fromJson -}}
  {{- $oldVolume := include "roadstead.dataVolume" (list $pod.volumes $node.volumeMounts) -}}
  {{- $newVolume := include "roadstead.dataVolume" (list (include "roadstead.registry.volumes" . | fromYamlArray) (include "roadstead.registry.mounts" . | fromYamlArray)) -}}
  {{- $delete := printf "kubectl -n %s delete --cascade=foreground deployment/%s" $namespace $name -}}
  {{- $isRolling := or (deepEqual $old.clusterSecret $new.clusterSecret) (deepEqual $old.clusterSecret $new.previousClusterSecret) (deepEqual $old.previousClusterSecret $new.clusterSecret) -}}
  {{- if not $isRolling -}}
    {{- fail (printf "\n  the secret of the cluster changes, and processes with different secrets cannot connect. Set secrets.previousClusterSecretRef to the Secret that they have now, and remove it with a second upgrade when `roadstead cluster status` says so.\n  If that Secret is lost, or for a change to or from cluster.tls, stop them all, and repeat this command; their volumes stay:\n    %s deployment/%s statefulset/%s\n" $delete (include "roadstead.gateways" .) (include "roadstead.members" .)) -}}
  {{- else if or (not (deepEqual $old.store $new.store)) (ne $oldVolume $newVolume) -}}
    {{- fail (printf "\n  the storage changes, and the running nodes would go on writing to the old one. Stop them, copy the images, and repeat this command:\n    %s\n" $delete) -}}
  {{- end -}}
  {{- if not (deepEqual $old.login $new.login) -}}true{{- end -}}
{{- end -}}
{{- end -}}

{{/* The claim and the directory of the images: `list VOLUMES MOUNTS`. */}}
{{- define "roadstead.dataVolume" -}}
{{- range first . -}}{{- if eq .name "data" -}}{{- dig "persistentVolumeClaim" "claimName" "" . -}}{{- end -}}{{- end -}}
{{- range last . -}}{{- if eq .name "data" -}}/{{- default "" .subPath -}}{{- end -}}{{- end -}}
{{- end -}}
