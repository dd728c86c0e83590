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

{{/*
All pools as a YAML list: the first one from `nodes` and `drives`, and then those of `pools`.
The first pool has no label of its own, because a StatefulSet's selector cannot be changed.
*/}}
{{- define "holdfast.pools" -}}
{{- $defaults := pick .Values "drives" "nodeSelector" "tolerations" }}
{{- $all := list }}
{{- if .Values.nodes }}
  {{- $all = append $all (merge (dict "statefulSet" .Release.Name "nodes" .Values.nodes "labels" dict) $defaults) }}
{{- end }}
{{- $names := list }}
{{- range .Values.pools }}
  {{- if has .name $names }}{{ fail (printf "pools has two entries named %s" .name) }}{{ end }}
  {{- $names = append $names .name }}
  {{- $pool := deepCopy . }}
  {{- $_ := set $pool "statefulSet" (printf "%s-%s" $.Release.Name .name) }}
  {{- $_ = set $pool "labels" (dict "app.kubernetes.io/component" (printf "pool-%s" .name)) }}
  {{- $_ = set $pool "drives" (mergeOverwrite (deepCopy $defaults.drives) (.drives | default dict)) }}
  {{- range $key := list "nodeSelector" "tolerations" }}
    {{- if not (hasKey $pool $key) }}{{ $_ = set $pool $key (get $defaults $key) }}{{ end }}
  {{- end }}
  {{- $all = append $all $pool }}
{{- end }}
{{- if not $all }}{{ fail "nodes is 0 and pools is empty, so the cluster has no nodes" }}{{ end }}
{{- toYaml $all }}
{{- end }}

{{/* A pool's topology spread constraints, as a YAML list. Takes a list of the root and its labels. */}}
{{- define "holdfast.spread" -}}
{{- $labels := last . }}
{{- with first . }}
{{- $zone := "topology.kubernetes.io/zone" }}
{{- $defaults := dict "labelSelector" (dict "matchLabels" (merge (include "holdfast.selector" . | fromYaml) $labels)) }}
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
{{- end }}
