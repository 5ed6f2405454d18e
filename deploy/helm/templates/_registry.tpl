{{- define "roadstead.registry.env" -}}
{{- include "roadstead.variables" (include "roadstead.registry.allVariables" .) -}}
{{- end -}}

{{- define "roadstead.registry.allVariables" -}}
{{- if .Values.cluster.enabled }}
# The pod's address for gateways. An IPv6 address needs brackets.
- name: POD_IP
  valueFrom:
    fieldRef: {fieldPath: status.podIP}
- {name: REGISTRY_CLUSTER_ADVERTISE, value: "{{ ternary "[$(POD_IP)]" "$(POD_IP)" .Values.cluster.ipv6 }}:5000"}
{{ include "roadstead.clusterSecret" . }}
{{- end }}
{{- $own := include "roadstead.fullname" . }}
{{- range $name, $_ := (include "roadstead.splitDriver" . | fromJson).secret }}
- name: {{ $name }}
  valueFrom:
    secretKeyRef: {name: {{ quote $own }}, key: {{ $name }}}
{{- end }}
{{- with .Values.secrets }}
{{- if or .haSharedSecretRef .haSharedSecret }}
- name: REGISTRY_HTTP_SECRET
  valueFrom:
    secretKeyRef: {name: {{ default $own .haSharedSecretRef | quote }}, key: haSharedSecret}
{{- end }}
{{- if or .previousHaSharedSecretRef .previousHaSharedSecret }}
- name: REGISTRY_HTTP_PREVIOUSSECRET
  valueFrom:
    secretKeyRef: {name: {{ default $own .previousHaSharedSecretRef | quote }}, key: {{ ternary "previousHaSharedSecret" "haSharedSecret" (empty .previousHaSharedSecretRef) }}}
{{- end }}
{{- if and (eq $.Values.storage "s3") (or .s3.secretRef .s3.accessKey) }}
- name: REGISTRY_STORAGE_S3_ACCESSKEY
  valueFrom:
    secretKeyRef: {name: {{ default $own .s3.secretRef | quote }}, key: s3AccessKey}
- name: REGISTRY_STORAGE_S3_SECRETKEY
  valueFrom:
    secretKeyRef: {name: {{ default $own .s3.secretRef | quote }}, key: s3SecretKey}
{{- end }}
{{- if and (eq $.Values.storage "azure") (or .azure.secretRef .azure.accountKey) }}
- name: REGISTRY_STORAGE_AZURE_ACCOUNTKEY
  valueFrom:
    secretKeyRef: {name: {{ default $own .azure.secretRef | quote }}, key: azureAccountKey}
{{- end }}
{{- end }}
{{- with .Values.proxy }}
{{- if and .enabled (or .secretRef .username) }}
- name: REGISTRY_PROXY_USERNAME
  valueFrom:
    secretKeyRef: {name: {{ default $own .secretRef | quote }}, key: proxyUsername}
{{- end }}
{{- if and .enabled (or .secretRef .password) }}
- name: REGISTRY_PROXY_PASSWORD
  valueFrom:
    secretKeyRef: {name: {{ default $own .secretRef | quote }}, key: proxyPassword}
{{- end }}
{{- end }}
{{- with (include "roadstead.replication" . | fromJson).variables }}
{{ toYaml . }}
{{- end }}
{{- with .Values.extraEnvVars }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* The paths of extraVolumeMounts, as JSON. */}}
{{- define "roadstead.extraPaths" -}}
{{- $paths := list -}}
{{- range .Values.extraVolumeMounts -}}{{- $paths = append $paths (toString .mountPath | clean) -}}{{- end -}}
{{- toJson $paths -}}
{{- end -}}

{{/* Whether a volume of the registry provides a path, `true` or nothing: `list . PATH`. */}}
{{- define "roadstead.isMounted" -}}
{{- $isMounted := false -}}
{{- range include "roadstead.registry.mounts" (first .) | fromYamlArray -}}
  {{- if hasPrefix (print (toString .mountPath | clean) "/") (print (last $ | toString | clean) "/") -}}{{- $isMounted = true -}}{{- end -}}
{{- end -}}
{{- if $isMounted -}}true{{- end -}}
{{- end -}}

{{- define "roadstead.registry.mounts" -}}
{{- $taken := include "roadstead.extraPaths" . | fromJsonArray }}
{{- /* Settings that were written for twuni's chart may name the paths of its mounts. */}}
{{- $settings := list .Values.configData .Values.extraEnvVars | toJson }}
- {name: config, mountPath: /etc/roadstead/config}
{{- if include "roadstead.users" . }}
- {name: users, mountPath: /etc/roadstead/users}
{{- if and (contains "\"/auth/htpasswd\"" $settings) (not (has "/auth" $taken)) (not (has "/auth/htpasswd" $taken)) }}
- {name: users, mountPath: /auth}
{{- end }}
{{- end }}
{{- if and .Values.tlsSecretName (not .Values.cluster.enabled) }}
- {name: tls, mountPath: /etc/roadstead/tls}
{{- if and (contains "\"/etc/ssl/docker/tls." $settings) (not (has "/etc/ssl/docker" $taken)) }}
- {name: tls, mountPath: /etc/ssl/docker}
{{- end }}
{{- end }}
{{- if (include "roadstead.passwordFiles" . | fromJson).sources }}
- {name: passwords, mountPath: /etc/roadstead/passwords}
{{- end }}
{{- if include "roadstead.googleKey" . }}
- {name: google, mountPath: /etc/roadstead/google}
{{- end }}
{{- if eq .Values.storage "filesystem" }}
- name: data
  mountPath: /var/lib/registry
  {{- with .Values.persistence.subPath }}
  subPath: {{ quote . }}
  {{- end }}
{{- end }}
{{- if or .Values.cluster.enabled (ne .Values.storage "filesystem") }}
- {name: state, mountPath: /var/lib/roadstead}
{{- end }}
{{- if .Values.diskCache.enabled }}
- {name: cache, mountPath: /var/cache/roadstead}
{{- end }}
{{- if not (has "/tmp" $taken) }}
- {name: temporary, mountPath: /tmp}
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "roadstead.registry.volumes" -}}
- name: config
  secret: {secretName: {{ include "roadstead.registry" . }}-config}
{{- if include "roadstead.users" . }}
- name: users
  secret:
    secretName: {{ default (include "roadstead.fullname" .) .Values.secrets.htpasswdSecretRef | quote }}
    items: [{key: htpasswd, path: htpasswd}]
{{- end }}
{{- if and .Values.tlsSecretName (not .Values.cluster.enabled) }}
- name: tls
  secret: {secretName: {{ quote .Values.tlsSecretName }}}
{{- end }}
{{- with (include "roadstead.passwordFiles" . | fromJson).sources }}
- name: passwords
  projected:
    sources:
      {{- toYaml . | nindent 6 }}
{{- end }}
{{- if include "roadstead.googleKey" . }}
- name: google
  secret:
    secretName: {{ default (include "roadstead.fullname" .) .Values.secrets.gcs.secretRef | quote }}
    items: [{key: key.json, path: key.json}]
{{- end }}
{{- if eq .Values.storage "filesystem" }}
- name: data
  {{- include "roadstead.volume" . | nindent 2 }}
{{- end }}
{{- if .Values.cluster.enabled }}
- name: state
  emptyDir: {}
{{- else if ne .Values.storage "filesystem" }}
- name: state
  {{- include "roadstead.volume" . | nindent 2 }}
{{- end }}
{{- if .Values.diskCache.enabled }}
- name: cache
  {{- if not .Values.cluster.enabled }}
  persistentVolumeClaim: {claimName: {{ include "roadstead.fullname" . }}-cache}
  {{- else if .Values.diskCache.hostPath }}
  hostPath:
    path: {{ printf "%s/%s/%s" .Values.diskCache.hostPath .Release.Namespace (include "roadstead.fullname" .) | clean | quote }}
    type: DirectoryOrCreate
  {{- else }}
  emptyDir: {}
  {{- end }}
{{- end }}
{{- if not (has "/tmp" (include "roadstead.extraPaths" . | fromJsonArray)) }}
- name: temporary
  emptyDir: {}
{{- end }}
{{- with .Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* The source of the registry's volume. */}}
{{- define "roadstead.volume" -}}
{{- if .Values.persistence.enabled -}}
persistentVolumeClaim: {claimName: {{ default (include "roadstead.fullname" .) .Values.persistence.existingClaim | quote }}}
{{- else -}}
emptyDir: {}
{{- end -}}
{{- end -}}

{{/* An init container: the kubelet creates a hostPath for root, and fsGroup does not apply to it. */}}
{{- define "roadstead.ownCache" -}}
{{- $user := .Values.securityContext.runAsUser | default 10001 | int -}}
- name: own-cache
  {{- pick (include "roadstead.container" . | fromYaml) "image" "imagePullPolicy" | toYaml | nindent 2 }}
  command: [chown, "{{ $user }}", /var/cache/roadstead]
  securityContext:
    runAsUser: 0
    runAsNonRoot: false
    allowPrivilegeEscalation: false
    readOnlyRootFilesystem: true
    capabilities: {drop: [ALL], add: [CHOWN]}
  volumeMounts:
    - {name: cache, mountPath: /var/cache/roadstead}
  resources:
    {{- toYaml .Values.resources | nindent 4 }}
{{- end -}}
