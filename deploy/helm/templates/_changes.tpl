{{/*
Compares the values with the objects in Kubernetes, and prints the steps for each change that Kubernetes would refuse halfway, or
that would cost images or the quorum. Where Helm has no access to Kubernetes, check.yaml stands in.
*/}}
{{- define "roadstead.impossibleChanges" -}}
{{- $name := include "roadstead.fullname" . }}
{{- $kubectl := printf "kubectl -n %s" .Release.Namespace }}
{{- if include "roadstead.ownsVolume" . }}
{{- $remedy := "For another volume, create a claim, copy the images while the registry is stopped, and name it as persistence.existingClaim (\"From one registry to a cluster\" in docs/kubernetes.md)" }}
{{- if ne .Values.storage "filesystem" }}
{{- $remedy = "For another volume, create a claim, and name it as persistence.existingClaim" }}
{{- end }}
{{ include "roadstead.changes.claim" (list . $name "persistence" .Values.persistence $remedy) }}
{{- end }}
{{- if and .Values.diskCache.enabled (not .Values.cluster.enabled) }}
{{ include "roadstead.changes.claim" (list . (print $name "-cache") "diskCache" .Values.diskCache "For a new, empty cache, first upgrade once with diskCache.enabled=false") }}
{{- end }}
{{- with (lookup "v1" "Service" .Release.Namespace $name).spec }}
{{- $new := $.Values.service }}
{{- if and (or $new.clusterIP (eq (toString .clusterIP) "None")) (ne (toString $new.clusterIP) (toString .clusterIP)) }}
service.clusterIP: the Service has {{ .clusterIP }}, which Kubernetes cannot change. Keep that, or delete the Service, and repeat this command:
  {{ $kubectl }} delete service {{ $name }}
{{- else if and (eq .type "LoadBalancer") (eq (toString $new.type) "LoadBalancer") $new.loadBalancerClass (ne $new.loadBalancerClass (default "" .loadBalancerClass)) }}
service.loadBalancerClass: Kubernetes cannot change the class of a load balancer. Keep it, or delete the Service, which loses its address, and repeat this command:
  {{ $kubectl }} delete service {{ $name }}
{{- end }}
{{- end }}
{{- if .Values.cluster.enabled }}
{{ include "roadstead.changes.members" . }}
{{ include "roadstead.changes.shared" . }}
{{- end }}
{{- if and .Release.IsUpgrade (not (include "roadstead.installedConfig" .)) }}
{{ include "roadstead.changes.predecessor" . }}
{{- end }}
{{- end -}}

{{/* `list . CLAIM KEY VALUES REMEDY`. */}}
{{- define "roadstead.changes.claim" -}}
{{- $namespace := (first .).Release.Namespace }}
{{- $name := index . 1 }}
{{- $key := index . 2 }}
{{- $new := index . 3 }}
{{- with lookup "v1" "PersistentVolumeClaim" $namespace $name }}
{{- $class := default "" .spec.storageClassName }}
{{- $size := .spec.resources.requests.storage }}
{{- $isBound := eq (dig "status" "phase" "" .) "Bound" }}
{{- $fixed := dict }}
{{- if and $new.accessMode (not (deepEqual .spec.accessModes (list $new.accessMode))) }}
{{- $_ := set $fixed "accessMode" (join "," .spec.accessModes) }}
{{- end }}
{{- /* Without a class in the values, the claim may have the default one. A class that Helm has set cannot be removed. */}}
{{- $wasSet := hasKey (default dict .metadata.annotations) "roadstead/storage-class-set" }}
{{- if and (ne (default "-" $class) (toString $new.storageClass)) (or $new.storageClass $wasSet) (or $isBound (hasKey .spec "storageClassName")) }}
{{- $_ := set $fixed "storageClass" (default "-" $class) }}
{{- end }}
{{- if include "roadstead.exceeds" (list $size $new.size) }}
{{- $_ := set $fixed "size" $size }}
{{- else if include "roadstead.exceeds" (list $new.size $size) }}
{{- if not (and $isBound $class (include "roadstead.if StorageClasses are forbidden to you, enlarge the claim with kubectl edit pvc first" $class)) }}
{{- $_ := set $fixed "size" $size }}
{{ $key }}.size: Kubernetes enlarges only a bound claim whose StorageClass has allowVolumeExpansion: true
{{- end }}
{{- end }}
{{- range $field, $value := $fixed }}
{{ $key }}.{{ $field }}: the claim {{ $name }} exists, and Kubernetes refuses this change of it. Keep {{ $key }}.{{ $field }}={{ $value }}
{{- end }}
{{- if and $fixed $isBound }}
  {{ last $ }}
{{- else if $fixed }}
  The claim has no volume yet. To replace it, delete it, and repeat this command: kubectl -n {{ $namespace }} delete pvc {{ $name }}
{{- end }}
{{- end }}
{{- end -}}

{{/* Whether the volumes of a class can grow. Helm's error for a forbidden lookup shows nothing of the chart but this name. */}}
{{- define "roadstead.if StorageClasses are forbidden to you, enlarge the claim with kubectl edit pvc first" -}}
{{- if (lookup "storage.k8s.io/v1" "StorageClass" "" .).allowVolumeExpansion -}}true{{- end -}}
{{- end -}}

{{- define "roadstead.changes.members" -}}
{{- $name := include "roadstead.members" . }}
{{- $kubectl := printf "kubectl -n %s" .Release.Namespace }}
{{- $wanted := int .Values.cluster.members.replicas }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $surplus := list }}
{{- range $id := untilStep 5 $wanted -1 }}
{{- if $set }}
{{- if le $id (int $set.spec.replicas) }}{{ $surplus = append $surplus $id }}{{ end }}
{{- else }}
{{- with lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "log-%s-%d" $name $id) }}
{{- if not .metadata.deletionTimestamp }}{{ $surplus = append $surplus $id }}{{ end }}
{{- end }}
{{- end }}
{{- end }}
{{- if and $surplus $set }}
cluster.members.replicas: {{ $set.spec.replicas }} members vote, also after their pods are deleted, so {{ $wanted }} would lose the quorum or its reserve. Remove the others with their volumes, and repeat this command. If the members have never formed a group, skip `cluster remove`:
{{ include "roadstead.removeMembers" (list . $surplus) | indent 2 }}
{{- else if $surplus }}
cluster.members.replicas: the volumes of {{ first $surplus }} members exist, and these members still vote. Install with cluster.members.replicas={{ first $surplus }}; an upgrade to {{ $wanted }} then prints the steps. If `cluster remove` has removed them, delete their volumes:
  {{ $kubectl }} delete pvc{{ range $surplus }} log-{{ $name }}-{{ . }}{{ end }}
{{- end }}
{{- with $set }}
{{- $old := (first .spec.volumeClaimTemplates).spec }}
{{- $new := $.Values.cluster.members.persistence }}
{{- $class := ternary (default "-" $old.storageClassName) "" (hasKey $old "storageClassName") }}
{{- $size := $old.resources.requests.storage }}
{{- if or (ne $class (default "" $new.storageClass)) (ne (include "roadstead.amount" $size) (include "roadstead.amount" $new.size)) }}
cluster.members.persistence: Kubernetes cannot change the volumes of a StatefulSet. Keep size={{ $size }} and storageClass={{ quote $class }}, or delete the StatefulSet without its pods, and repeat this command:
  {{ $kubectl }} delete --cascade=orphan statefulset/{{ $name }}
  Only new volumes get the new values. To replace a member's volume, delete its claim and its pod; wait until it is ready before the next.
{{- end }}
{{- end }}
{{- end -}}

{{/* The commands that remove members: `list . IDS`. After `kubectl scale`, Helm 4 would refuse to set the number again. */}}
{{- define "roadstead.removeMembers" -}}
{{- $name := include "roadstead.members" (first .) }}
{{- $kubectl := printf "kubectl -n %s" (first .).Release.Namespace }}
{{- range last . -}}
{{ $kubectl }} exec {{ $name }}-1 -- roadstead cluster remove {{ . }} --config /etc/roadstead/config/config.yml
{{ end -}}
{{ $kubectl }} delete --cascade=orphan statefulset/{{ $name }}
{{ $kubectl }} delete --ignore-not-found{{ range last . }} pod/{{ $name }}-{{ . }} pvc/log-{{ $name }}-{{ . }}{{ end }}
{{- end -}}

{{/* The release has other objects so far: those of twuni's chart, or of this one under other names. */}}
{{- define "roadstead.changes.predecessor" -}}
{{- $kubectl := printf "kubectl -n %s" .Release.Namespace }}
{{- range $kind := list (list "v1" "PersistentVolumeClaim") (list "apps/v1" "Deployment") }}
{{- range (lookup (first $kind) (last $kind) $.Release.Namespace "").items }}
{{- $name := .metadata.name }}
{{- $labels := default dict .metadata.labels }}
{{- $annotations := default dict .metadata.annotations }}
{{- if eq (get $annotations "meta.helm.sh/release-name") $.Release.Name }}
{{- if hasPrefix "docker-registry-" (get $labels "chart") }}
{{- if eq (last $kind) "Deployment" }}
the registry of twuni's chart still runs. Stop it and its garbage collection, and repeat this command:
  {{ $kubectl }} delete --cascade=foreground --ignore-not-found deployment/{{ $name }} cronjob/{{ $name }}-garbage-collector
{{- else }}
{{- if ne (get $annotations "helm.sh/resource-policy") "keep" }}
Helm would delete the claim {{ $name }} of twuni's chart, with its images. Protect it, and repeat this command:
  {{ $kubectl }} annotate pvc {{ $name }} helm.sh/resource-policy=keep
{{- end }}
{{- if and (eq $.Values.storage "filesystem") (not (and $.Values.persistence.enabled $.Values.persistence.existingClaim)) (ne $name (include "roadstead.fullname" $)) (not (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (include "roadstead.fullname" $))) }}
the registry would start without the images of twuni's chart: set persistence.existingClaim={{ $name }}
{{- end }}
{{- end }}
{{- else if and $.Chart.IsRoot $.Values.cluster.enabled (eq (get $labels "app.kubernetes.io/name") "roadstead") (eq (last $kind) "Deployment") (hasSuffix "-gateways" $name) (ne $name (include "roadstead.gateways" $)) }}
nameOverride, fullnameOverride: under another name the members would start on empty volumes, and the nodes would refuse them. Keep fullnameOverride={{ trimSuffix "-gateways" $name }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end -}}
