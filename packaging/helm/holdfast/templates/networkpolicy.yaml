{{- if (.Values.networkPolicy).enabled }}
{{- $name := include "holdfast.name" . }}
{{- $names := dict "key" "app.kubernetes.io/name" "operator" "In" "values" (list $name (print $name "-gateway") (print $name "-cache")) }}
{{- $own := dict "matchLabels" (dict "app.kubernetes.io/instance" .Release.Name) "matchExpressions" (list $names) }}
{{- $namespace := list (dict "podSelector" dict) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "holdfast.fullname" . }}
  {{- include "holdfast.metadata" (list .) | nindent 2 }}
spec:
  podSelector: {{- toYaml $own | nindent 4 }}
  policyTypes: [Ingress]
  ingress:
    # Nodes, gateways and caches reach the nodes on the S3 port.
    - ports: [{ port: 9000 }]
      from:
        - podSelector: {{- toYaml $own | nindent 12 }}
        {{- .Values.networkPolicy.from | default $namespace | toYaml | nindent 8 }}
    {{- if ((.Values.cache).peers).enabled }}
    - ports: [{ port: {{ .Values.cache.peers.port | default 9002 | int }} }]
      from:
        - podSelector:
            matchLabels: {{- dict "app.kubernetes.io/name" (print $name "-cache") "app.kubernetes.io/instance" .Release.Name | toYaml | nindent 14 }}
    {{- end }}
    {{- if .Values.console.enabled }}
    - ports: [{ port: 9001 }]
      from: {{- .Values.networkPolicy.consoleFrom | default $namespace | toYaml | nindent 8 }}
    {{- end }}
{{- end }}
