{{/* The name of the S3 Service, and the prefix of all other names. */}}
{{- define "holdfast.fullname" -}}
{{- $name := .Release.Name }}
{{- with .Values.nameOverride }}
  {{- if not (contains . $name) }}{{ $name = printf "%s-%s" $name . }}{{ end }}
{{- end }}
{{- .Values.fullnameOverride | default $name }}
{{- end }}

{{/*
The name label, which tells two aliases in one release apart. Without overrides it is constant,
because the selectors of existing releases cannot change.
*/}}
{{- define "holdfast.name" -}}
{{- $isRenamed := ne (include "holdfast.fullname" .) .Release.Name }}
{{- .Values.nameOverride | default (ternary .Chart.Name "holdfast" $isRenamed) }}
{{- end }}

{{- define "holdfast.selector" -}}
app.kubernetes.io/name: {{ include "holdfast.name" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Gateways must not match the nodes' Services, disruption budget and anti-affinity. */}}
{{- define "holdfast.gatewaySelector" -}}
app.kubernetes.io/name: {{ include "holdfast.name" . }}-gateway
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The DNS domain of the nodes' pods. */}}
{{- define "holdfast.domain" -}}
{{ include "holdfast.fullname" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The URLs of a pool's nodes, as a range. Takes a list of the root and the pool. */}}
{{- define "holdfast.poolUrl" -}}
{{- $pool := last . }}
{{- include "holdfast.scheme" (first .) }}://{{ $pool.statefulSet }}-{0...{{ sub $pool.nodes 1 }}}.
{{- include "holdfast.domain" (first .) }}:9000
{{- end }}

{{/*
Not empty if the drives are PersistentVolumes. `helm upgrade --reuse-values` leaves out the defaults
of newer values, so templates read those as `(.Values.section).key` and supply the default.
*/}}
{{- define "holdfast.isPersistent" -}}
{{- if ne (toString (.Values.persistence).enabled) "false" }}true{{ end }}
{{- end }}

{{/*
How many pods of a DaemonSet an update may leave unavailable, given the context, the DaemonSet's name
and the operator's value. A dead machine counts too, so the default is 10 % and at least 2. Kubernetes
takes only a share or a number, so the DaemonSet's current size decides.
*/}}
{{- define "holdfast.maxUnavailable" -}}
{{- $live := lookup "apps/v1" "DaemonSet" (index . 0).Release.Namespace (index . 1) }}
{{- $isLarge := gt (int ($live.status).desiredNumberScheduled) 20 }}
{{- index . 2 | default (ternary "10%" 2 $isLarge) | toJson }}
{{- end }}

{{/* Not empty if `lookup` works. Even an empty list from an API server has a kind. */}}
{{- define "holdfast.seesCluster" -}}
{{- if lookup "apps/v1" "StatefulSet" .Release.Namespace "" }}true{{ end }}
{{- end }}

{{/*
The metadata of a resource, with the arguments of "holdfast.labelsAndAnnotations". The nodes' URLs
contain the namespace, so `kubectl apply` must not choose another one.
*/}}
{{- define "holdfast.metadata" -}}
namespace: {{ (first .).Release.Namespace | quote }}
{{ include "holdfast.labelsAndAnnotations" . }}
{{- end }}

{{/*
Takes a list: the root context, then optionally the own labels and annotations of a resource or pod.
Users cannot override the labels that selectors use.
*/}}
{{- define "holdfast.labelsAndAnnotations" -}}
{{- $root := first . }}
{{- $own := concat (rest .) (list dict dict) }}
{{- $chart := dict
  "app.kubernetes.io/version" $root.Chart.AppVersion
  "app.kubernetes.io/managed-by" $root.Release.Service
  "helm.sh/chart" (printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_") }}
{{- $selector := include "holdfast.selector" $root | fromYaml }}
{{- $labels := merge $selector (index $own 0 | default dict) ($root.Values.commonLabels | default dict) $chart }}
{{- $annotations := merge (dict) (index $own 1 | default dict) ($root.Values.commonAnnotations | default dict) -}}
labels: {{- toYaml $labels | nindent 2 }}
{{- with $annotations }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "holdfast.secret" -}}
{{ .Values.existingSecret | default (include "holdfast.fullname" .) }}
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
{{- $name := include "holdfast.fullname" . }}
{{- $defaults := pick .Values "drives" "parity" "nodeSelector" "tolerations" "affinity" }}
{{- $all := list }}
{{- if .Values.nodes }}
  {{- $all = append $all (merge (dict "statefulSet" $name "nodes" .Values.nodes "labels" dict) $defaults) }}
{{- end }}
{{- $names := list }}
{{- range .Values.pools }}
  {{- if has .name $names }}{{ fail (printf "pools has two entries named %s" .name) }}{{ end }}
  {{- $names = append $names .name }}
  {{- $pool := deepCopy . }}
  {{- $_ := set $pool "statefulSet" (printf "%s-%s" $name .name) }}
  {{- $_ = set $pool "labels" (dict "app.kubernetes.io/component" (printf "pool-%s" .name)) }}
  {{- $_ = set $pool "drives" (mergeOverwrite (deepCopy $defaults.drives) (.drives | default dict)) }}
  {{- range $key := list "parity" "nodeSelector" "tolerations" "affinity" }}
    {{- if not (hasKey $pool $key) }}{{ $_ = set $pool $key (get $defaults $key) }}{{ end }}
  {{- end }}
  {{- $all = append $all $pool }}
{{- end }}
{{- if not $all }}{{ fail "nodes is 0 and pools is empty, so the cluster has no nodes" }}{{ end }}
{{- toYaml $all }}
{{- end }}

{{/* The value of HOLDFAST_PARITY: one for all pools if they agree, and empty for the default. */}}
{{- define "holdfast.parity" -}}
{{- $all := list }}
{{- range include "holdfast.pools" . | fromYamlArray }}
  {{- $all = append $all (.parity | default "default" | toString) }}
{{- end }}
{{- if gt (len (uniq $all)) 1 }}{{ join "," $all }}{{ else }}{{ first $all | trimPrefix "default" }}{{ end }}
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

{{/* A pool's affinity plus the rule that separates nodes. Takes a list of the root and the pool. */}}
{{- define "holdfast.affinity" -}}
{{- $root := first . }}
{{- $affinity := (last .).affinity | default dict | deepCopy }}
{{- $selector := dict "matchLabels" (include "holdfast.selector" $root | fromYaml) }}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
{{- $key := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- if not $root.Values.machineEach }}
  {{- $key = "preferredDuringSchedulingIgnoredDuringExecution" }}
  {{- $term = dict "weight" 100 "podAffinityTerm" $term }}
{{- end }}
{{- $anti := $affinity.podAntiAffinity | default dict }}
{{- $_ := set $anti $key (append (get $anti $key | default list) $term) }}
{{- set $affinity "podAntiAffinity" $anti | toYaml }}
{{- end }}

{{/* How Prometheus connects to a pod. Takes a list of the root, and whether the pod uses TLS. */}}
{{- define "holdfast.scrapeAccess" -}}
{{- $root := first . -}}
scheme: {{ if last . }}https{{ else }}http{{ end }}
{{- if last . }}
tlsConfig:
  ca:
    secret: { name: {{ $root.Values.tlsSecret }}, key: ca.crt }
  # Pods are scraped by IP address. The certificate is valid for any node's name.
  serverName: {{ include "holdfast.fullname" $root }}-0.{{ include "holdfast.domain" $root }}
{{- end }}
{{- with $root.Values.metrics.tokenSecret }}
authorization:
  credentials: { name: {{ . }}, key: token }
{{- end }}
{{- end }}
