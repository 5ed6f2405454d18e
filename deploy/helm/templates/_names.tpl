{{/* The name of the release's objects. The rest of 63 characters is for the parts' names and Kubernetes' own endings. */}}
{{- define "roadstead.fullname" -}}
{{- $name := default .Chart.Name .Values.nameOverride -}}
{{- $full := ternary .Release.Name (printf "%s-%s" .Release.Name $name) (contains $name .Release.Name) -}}
{{- default $full .Values.fullnameOverride | trunc 43 | trimSuffix "-" -}}
{{- end -}}

{{/* The pods that run the registry: one alone, or the nodes of a cluster. */}}
{{- define "roadstead.registry" -}}
{{- include "roadstead.fullname" . -}}{{- if .Values.cluster.enabled -}}-nodes{{- end -}}
{{- end -}}

{{- define "roadstead.members" -}}
{{- include "roadstead.fullname" . -}}-metadata
{{- end -}}

{{- define "roadstead.gateways" -}}
{{- include "roadstead.fullname" . -}}-gateways
{{- end -}}

{{/* The pods that clients reach. */}}
{{- define "roadstead.frontend" -}}
{{- ternary (include "roadstead.gateways" .) (include "roadstead.fullname" .) .Values.cluster.enabled -}}
{{- end -}}

{{/*
Labels of an object: `list . NAME`, or `list . NAME MORE`. The label `app` selects the pods of one kind, and is left out for an
empty name; the others select all pods of the release.
*/}}
{{- define "roadstead.labels" -}}
{{- $labels := include "roadstead.releaseLabels" (first .) | fromYaml -}}
{{- with index . 1 -}}{{- $_ := set $labels "app" . -}}{{- end -}}
{{- range slice . 2 -}}{{- $labels = mergeOverwrite $labels (default dict .) -}}{{- end -}}
{{- toYaml $labels -}}
{{- end -}}

{{- define "roadstead.releaseLabels" -}}
app.kubernetes.io/name: roadstead
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end -}}

{{/* The addresses of the members, as JSON by their ids. */}}
{{- define "roadstead.peers" -}}
{{- $members := include "roadstead.members" . -}}
{{- $peers := dict -}}
{{- range $id := untilStep 1 (int (add1 .Values.cluster.members.replicas)) 1 -}}
{{- $_ := set $peers (toString $id) (printf "%s-%d.%s:7000" $members $id $members) -}}
{{- end -}}
{{- toJson $peers -}}
{{- end -}}

{{/* How the registry's pods are reached: HTTP or HTTPS. */}}
{{- define "roadstead.registryScheme" -}}
{{- $secret := and .Values.tlsSecretName (not .Values.cluster.enabled) -}}
{{- if or $secret (dig "http" "tls" "" .Values.configData) -}}HTTPS{{- else -}}HTTP{{- end -}}
{{- end -}}

{{/* How clients reach the registry, or in a cluster its gateways. */}}
{{- define "roadstead.scheme" -}}
{{- if not .Values.cluster.enabled -}}
{{- include "roadstead.registryScheme" . -}}
{{- else if or .Values.tlsSecretName (dig "gateway" "tls" "" .Values.cluster.gateways.configData) -}}
HTTPS
{{- else -}}
HTTP
{{- end -}}
{{- end -}}

{{/* The name that a Gateway expects in the registry's certificate: the first one of clients that is neither a wildcard nor an address. */}}
{{- define "roadstead.certifiedName" -}}
{{- $external := regexReplaceAll "^[a-z]+://|[:/].*$" (default "" .Values.externalURL | lower) "" -}}
{{- $names := list -}}
{{- range append (default list .Values.httpRoute.hostnames) $external -}}
  {{- if and (regexMatch "^[a-z0-9][-.a-z0-9]*$" .) (not (regexMatch "^[0-9.]+$" .)) -}}{{- $names = append $names . -}}{{- end -}}
{{- end -}}
{{- first $names | default "" -}}
{{- end -}}
