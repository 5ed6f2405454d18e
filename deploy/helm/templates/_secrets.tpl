{{/* The secrets that stand in the values themselves, or nothing. */}}
{{- define "roadstead.secretData" -}}
{{- $data := merge (include "roadstead.splitDriver" . | fromJson).secret (include "roadstead.replication" . | fromJson).secret -}}
{{- with .Values.secrets -}}
  {{- if not .htpasswdSecretRef -}}{{- $_ := set $data "htpasswd" .htpasswd -}}{{- end -}}
  {{- if not .haSharedSecretRef -}}{{- $_ := set $data "haSharedSecret" .haSharedSecret -}}{{- end -}}
  {{- if not .previousHaSharedSecretRef -}}{{- $_ := set $data "previousHaSharedSecret" .previousHaSharedSecret -}}{{- end -}}
  {{- if and (eq $.Values.storage "s3") (not .s3.secretRef) -}}
    {{- $_ := set $data "s3AccessKey" .s3.accessKey -}}
    {{- $_ := set $data "s3SecretKey" .s3.secretKey -}}
  {{- end -}}
  {{- if and (eq $.Values.storage "azure") (not .azure.secretRef) -}}{{- $_ := set $data "azureAccountKey" .azure.accountKey -}}{{- end -}}
  {{- if and (eq $.Values.storage "gcs") (not .gcs.secretRef) -}}{{- $_ := set $data "key.json" .gcs.key -}}{{- end -}}
{{- end -}}
{{- with .Values.proxy -}}
  {{- if and .enabled (not .secretRef) -}}
    {{- $_ := set $data "proxyUsername" .username -}}
    {{- $_ := set $data "proxyPassword" .password -}}
  {{- end -}}
{{- end -}}
{{- range $key, $text := $data -}}
  {{- if not $text -}}{{- $_ := unset $data $key -}}{{- end -}}
{{- end -}}
{{- with $data -}}{{- toYaml . -}}{{- end -}}
{{- end -}}

{{/* The settings of the storage driver, as JSON: `public` for config.yml, and `secret` by the names of their variables. */}}
{{- define "roadstead.splitDriver" -}}
{{- $public := omit (include "roadstead.config.driver" . | fromJson) "encodedkey" -}}
{{- $found := dict -}}
{{- range get (dict "s3" (list "accesskey" "secretkey" "sessiontoken") "azure" (list "accountkey" "connectionstring") "gcs" (list "credentials")) .Values.storage | default list -}}
  {{- $_ := set $found . (get $public .) -}}
  {{- $_ := unset $public . -}}
{{- end -}}
{{- if kindIs "map" $public.credentials -}}
  {{- range $key, $value := $public.credentials -}}
    {{- if eq (lower $key) "secret" -}}
      {{- $_ := set $found "credentials_secret" $value -}}
      {{- $_ := unset $public.credentials $key -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- $secret := dict -}}
{{- range $key, $value := $found -}}
  {{- if $value -}}{{- $_ := set $secret (printf "registry_storage_%s_%s" $.Values.storage $key | upper) (include "roadstead.text" $value) -}}{{- end -}}
{{- end -}}
{{- dict "public" $public "secret" $secret | toJson -}}
{{- end -}}

{{/* The content of Harbor's gcs.encodedkey, unless the values name another login. */}}
{{- define "roadstead.encodedKey" -}}
{{- $driver := include "roadstead.config.driver" . | fromJson -}}
{{- if and (eq .Values.storage "gcs") $driver.encodedkey (not (or $driver.keyfile $driver.credentials $driver.useworkloadidentity)) -}}
  {{- toString $driver.encodedkey | nospace | b64dec -}}
{{- end -}}
{{- end -}}
