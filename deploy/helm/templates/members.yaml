{{- include "roadstead.prepare" . -}}
{{- define "roadstead.members.env" -}}
{{- include "roadstead.variables" (include "roadstead.members.allVariables" .) -}}
{{- end -}}

{{- define "roadstead.members.allVariables" -}}
- name: REGISTRY_METADATA_ID
  valueFrom:
    fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
{{ include "roadstead.clusterSecret" . }}
{{- with .Values.cluster.members.extraEnvVars }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "roadstead.members.mounts" -}}
- {name: config, mountPath: /etc/roadstead/config}
- {name: log, mountPath: /var/lib/roadstead}
{{- with .Values.cluster.members.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "roadstead.members.volumes" -}}
- name: config
  secret: {secretName: {{ include "roadstead.members" . }}-config}
{{- with .Values.cluster.members.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- if .Values.cluster.enabled -}}
{{- $name := include "roadstead.members" . -}}
{{- $values := .Values.cluster.members -}}
# The metadata service: members that coordinate the nodes. They store no images.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "roadstead.labels" (list . $name) | nindent 4 }}
spec:
  # Gives each member a name: {{ $name }}-1.{{ $name }} and so on.
  clusterIP: None
  # Members must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: {app: {{ $name }}}
  ports:
    - {name: cluster, port: 7000}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "roadstead.labels" (list . $name) | nindent 4 }}
spec:
  serviceName: {{ $name }}
  replicas: {{ $values.replicas }}
  # Members are numbered from 1.
  ordinals: {start: 1}
  # Start all at once, since a single member never becomes ready. Rolling updates still go one by one.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      {{- include "roadstead.podMetadata" (list . $name $values (include "roadstead.config.members" .)) | nindent 6 }}
    spec:
      {{- include "roadstead.pod" (list . $name $values) | nindent 6 }}
      terminationGracePeriodSeconds: 30
      containers:
        - name: metadata
          {{- include "roadstead.container" . | nindent 10 }}
          command: [roadstead, metadata, /etc/roadstead/config/config.yml]
          env:
            {{- include "roadstead.members.env" . | nindent 12 }}
          ports:
            - {name: cluster, containerPort: 7000}
            - {name: debug, containerPort: 7001}
          {{- include "roadstead.probes" (list "debug" "HTTP") | nindent 10 }}
          resources:
            {{- toYaml $values.resources | nindent 12 }}
          volumeMounts:
            {{- include "roadstead.members.mounts" . | nindent 12 }}
      volumes:
        {{- include "roadstead.members.volumes" . | nindent 8 }}
  volumeClaimTemplates:
    # With the API server's defaults, so that tools such as Argo CD see no difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: log
      spec:
        volumeMode: Filesystem
        # Each log entry is synced: choose a disk with fast syncs rather than a large one.
        accessModes: [ReadWriteOnce]
        {{- with include "roadstead.storageClass" $values.persistence }}
        {{- . | nindent 8 }}
        {{- end }}
        resources:
          requests: {storage: {{ include "roadstead.text" $values.persistence.size | quote }}}
---
# One member at a time, whatever podDisruptionBudget says for the other pods.
{{ include "roadstead.budget" (list $name dict) }}
{{- end }}
