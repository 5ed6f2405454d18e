{{/* The secrets that stand in the values themselves, or nothing. */}}
{{- define "roadstead.secretData" -}}
{{- $data := dict -}}
{{- with .Values.secrets -}}
  {{- if not .htpasswdSecretRef -}}{{- $_ := set $data "htpasswd" .htpasswd -}}{{- end -}}
  {{- if not .haSharedSecretRef -}}{{- $_ := set $data "haSharedSecret" .haSharedSecret -}}{{- end -}}
  {{- if not .previousHaSharedSecretRef -}}{{- $_ := set $data "previousHaSharedSecret" .previousHaSharedSecret -}}{{- end -}}
  {{- if not .s3.secretRef -}}
    {{- $_ := set $data "s3AccessKey" .s3.accessKey -}}
    {{- $_ := set $data "s3SecretKey" .s3.secretKey -}}
  {{- end -}}
  {{- if not .azure.secretRef -}}{{- $_ := set $data "azureAccountKey" .azure.accountKey -}}{{- end -}}
  {{- if not .gcs.secretRef -}}{{- $_ := set $data "key.json" .gcs.key -}}{{- end -}}
{{- end -}}
{{- range $key, $text := $data -}}
  {{- if not $text -}}{{- $_ := unset $data $key -}}{{- end -}}
{{- end -}}
{{- with $data -}}{{- toYaml . -}}{{- end -}}
{{- end -}}
