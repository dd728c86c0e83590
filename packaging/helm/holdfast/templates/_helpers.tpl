{{- define "holdfast.selector" -}}
app.kubernetes.io/name: holdfast
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/*
The labels and annotations of a resource. Takes a list: the root context, then optionally the
resource's own labels and annotations. Users cannot override the labels that selectors use.
*/}}
{{- define "holdfast.metadata" -}}
{{- $root := first . }}
{{- $own := concat (rest .) (list dict dict) }}
{{- $chart := dict
  "app.kubernetes.io/version" $root.Chart.AppVersion
  "app.kubernetes.io/managed-by" $root.Release.Service
  "helm.sh/chart" (printf "%s-%s" $root.Chart.Name $root.Chart.Version) }}
{{- $selector := include "holdfast.selector" $root | fromYaml }}
{{- $labels := merge $selector (index $own 0 | default dict) ($root.Values.commonLabels | default dict) $chart }}
{{- $annotations := merge (dict) (index $own 1 | default dict) ($root.Values.commonAnnotations | default dict) -}}
labels: {{- toYaml $labels | nindent 2 }}
{{- with $annotations }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "holdfast.secret" -}}
{{ .Values.existingSecret | default .Release.Name }}
{{- end }}

{{- define "holdfast.scheme" -}}
{{ ternary "https" "http" (not (empty .Values.tlsSecret)) }}
{{- end }}

{{/*
A value of `env` as the user typed it. Takes a list of the name and the value.
- Helm reads numbers as floats, and would print 1000000 as 1e+06.
- YAML reads `on` and `off`, the words that Holdfast's settings use, as booleans.
- Kubernetes expands $(NAME), and turns $$ into $.
*/}}
{{- define "holdfast.envValue" -}}
{{- $name := first . }}
{{- $value := last . }}
{{- if kindIs "string" $value }}
  {{- regexMatch `\$[$(]` $value | ternary (replace "$" "$$" $value) $value | quote }}
{{- else if and (kindIs "bool" $value) (hasPrefix "HOLDFAST_" $name) }}
  {{- $value | ternary "on" "off" | quote }}
{{- else if and (kindIs "float64" $value) (ge (float64 $value) 9007199254740992.0) }}
  {{- fail (printf "env.%s has too many digits for a YAML number; put it in quotes" $name) }}
{{- else }}
  {{- toJson $value | quote }}
{{- end }}
{{- end }}

{{/* The pods' topology spread constraints, as a YAML list. */}}
{{- define "holdfast.spread" -}}
{{- $zone := "topology.kubernetes.io/zone" }}
{{- $defaults := dict "labelSelector" (dict "matchLabels" (include "holdfast.selector" . | fromYaml)) }}
{{- $mode := get (dict "preferred" "ScheduleAnyway" "required" "DoNotSchedule") .Values.zoneSpread }}
{{- $all := list }}
{{- range .Values.topologySpreadConstraints }}
  {{- $all = append $all (hasKey . "labelSelector" | ternary . (merge (deepCopy .) $defaults)) }}
  {{- if eq .topologyKey $zone }}{{ $mode = "" }}{{ end }}
{{- end }}
{{- if $mode }}
  {{- $all = append $all (merge (dict "maxSkew" 1 "topologyKey" $zone "whenUnsatisfiable" $mode) $defaults) }}
{{- end }}
{{- toYaml $all }}
{{- end }}
