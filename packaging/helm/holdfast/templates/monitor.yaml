{{- $name := include "holdfast.fullname" . -}}
{{- if .Values.metrics.serviceMonitor }}
# Each node reports its own metrics, so all pods are scraped through the headless Service.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  {{- include "holdfast.metadata" (list . .Values.metrics.labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "holdfast.selector" . | nindent 6 }}
      app.kubernetes.io/component: nodes
  endpoints:
    - port: s3
      path: /_metrics
      # The alert rules recognize the targets by this name even when no node responds.
      relabelings:
        - action: replace
          targetLabel: job
          replacement: holdfast/{{ .Release.Namespace }}/{{ $name }}
      {{- include "holdfast.scrapeAccess" (list . .Values.tlsSecret) | nindent 6 }}
{{- if (.Values.gateway).enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}-gateway
  {{- include "holdfast.metadata" (list . .Values.metrics.labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "holdfast.selector" . | nindent 6 }}
      app.kubernetes.io/component: gateway
  endpoints:
    - port: s3
      path: /_metrics
      # The alert rules must not take gateways for a cluster's nodes, because GPU machines come and
      # go. So they have a job of their own, without build_info and the metrics of the cluster.
      relabelings:
        - action: replace
          targetLabel: job
          replacement: holdfast-gateway/{{ .Release.Namespace }}/{{ $name }}
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_node_name]
          targetLabel: node
      metricRelabelings:
        - action: keep
          sourceLabels: [__name__]
          regex: holdfast_(ready|(s3|read_cache|disk_cache|background|process|tls)_.*|peer_.*_bytes_total)
      {{- $hasTls := and .Values.tlsSecret (not .Values.gateway.plainHttp) }}
      {{- include "holdfast.scrapeAccess" (list . $hasTls) | nindent 6 }}
{{- end }}
{{- end }}
{{- with .Values.metrics.alertRules }}
{{- $file := fromYaml . }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  {{- include "holdfast.metadata" (list $ $.Values.metrics.labels) | nindent 2 }}
spec:
  groups: {{- required "metrics.alertRules is not a rule file; pass it with --set-file" $file.groups | toYaml | nindent 4 }}
{{- end }}
