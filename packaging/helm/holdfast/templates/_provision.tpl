{{/*
The provisioning file, as JSON. An `existingSecret` becomes the path at which
"holdfast.provisionSources" mounts it. As in MinIO's chart, names may be templates.
Values that list nothing give a file too, so that the nodes notice when the last user is dropped,
unless the values name a file of their own.
*/}}
{{- define "holdfast.provision" -}}
{{- $file := dict }}
{{- range $section := list "buckets" "policies" "users" "groups" "svcaccts" "tiers" }}
  {{- $entries := list }}
  {{- range $index, $given := get $.Values $section | default list }}
    {{- $entry := deepCopy $given }}
    {{- $place := printf "%s[%d]" $section $index }}
    {{- if $entry.purge }}
      {{- fail (printf "%s: purge would delete the bucket's objects; remove this field" $place) }}
    {{- end }}
    {{- range $field := list "name" "accessKey" "user" "existingSecret" "existingSecretKey" }}
      {{- with get $entry $field }}{{ $_ := set $entry $field (tpl . $) }}{{ end }}
    {{- end }}
    {{- if $entry.existingSecret }}
      {{- $key := required (printf "%s needs existingSecretKey" $place) $entry.existingSecretKey }}
      {{- $_ := set $entry "secretKeyFile" (printf "secrets/%s/%s" $entry.existingSecret $key) }}
      {{- $_ = unset $entry "secretKey" }}
    {{- else if and (hasKey $entry "secretKey") (not (kindIs "string" $entry.secretKey)) }}
      {{- fail (printf "%s: put secretKey in quotes, because Helm changes numbers" $place) }}
    {{- end }}
    {{- $entries = append $entries (omit $entry "existingSecret" "existingSecretKey") }}
  {{- end }}
  {{- with $entries }}{{ $_ := set $file $section . }}{{ end }}
{{- end }}
{{- $variables := keys (.Values.env | default dict) }}
{{- range .Values.extraEnv }}{{ $variables = append $variables .name }}{{ end }}
{{- if or $file (not (has "HOLDFAST_PROVISION_FILE" $variables)) }}{{ toPrettyJson $file }}{{ end }}
{{- end }}

{{/*
The sources of the volume with that file and its secrets. They are optional, because a missing
Secret must not keep a node of a running cluster from starting. The node logs what is missing.
*/}}
{{- define "holdfast.provisionSources" -}}
- secret: { name: {{ include "holdfast.fullname" . }}-provision, optional: true }
{{- $file := include "holdfast.provision" . | fromJson }}
{{- $paths := list }}
{{- range concat ($file.users | default list) ($file.svcaccts | default list) ($file.tiers | default list) }}
  {{- with .secretKeyFile }}{{ $paths = append $paths . }}{{ end }}
{{- end }}
{{- range uniq $paths }}
- secret:
    name: {{ dir . | base | quote }}
    optional: true
    items: [{ key: {{ base . | quote }}, path: {{ quote . }} }]
{{- end }}
{{- end }}
