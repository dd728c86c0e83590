{{- if (.Values.gateway).enabled }}
{{- $gateway := .Values.gateway }}
{{- if not (or $gateway.nodeSelector $gateway.affinity) }}
{{- fail "set gateway.nodeSelector or gateway.affinity, because each gateway's machine gets the cluster secret" }}
{{- end }}
{{- $name := printf "%s-gateway" (include "holdfast.fullname" .) }}
{{- $selector := include "holdfast.gatewaySelector" . | fromYaml }}
{{- $pod := include "holdfast.labelsAndAnnotations" (list . .Values.podLabels .Values.podAnnotations) | fromYaml }}
{{- $env := mergeOverwrite (dict) (.Values.env | default dict) ($gateway.env | default dict) }}
{{- $context := dict "Values" .Values "Release" .Release "Chart" .Chart "plainHttp" $gateway.plainHttp }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  {{- include "holdfast.metadata" (list .) | nindent 2 }}
spec:
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  # A machine's clients have no other gateway, so the new one starts before the old one stops.
  updateStrategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  template:
    metadata: {{- mergeOverwrite $pod (dict "labels" $selector) | toYaml | nindent 6 }}
    spec:
      {{- include "holdfast.podFields" . | nindent 6 }}
      {{- with .Values.podSecurityContext }}
      securityContext: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- pick $gateway "nodeSelector" "affinity" "tolerations" | toYaml | nindent 6 }}
      containers:
        - name: holdfast
          {{- include "holdfast.containerFields" $context | nindent 10 }}
          args:
            - gateway
            - --console-address=off
            - --nodes
            {{- range include "holdfast.pools" . | fromYamlArray }}
            - {{ include "holdfast.poolUrl" (list $ .) }}
            {{- end }}
          env:
            {{- include "holdfast.chartEnv" $context | nindent 12 }}
            {{- include "holdfast.userEnv" (list $env .Values.extraEnv) | nindent 12 }}
          ports:
            - name: s3
              containerPort: 9000
          lifecycle:
            # Lets the Service stop sending new clients.
            preStop:
              exec: { command: [sleep, "5"] }
          resources: {{- $gateway.resources | default dict | toYaml | nindent 12 }}
          volumeMounts: {{- include "holdfast.volumeMounts" . | nindent 12 }}
      volumes: {{- include "holdfast.volumes" $context | nindent 8 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  {{- include "holdfast.metadata" (list . (dict "app.kubernetes.io/component" "gateway")) | nindent 2 }}
spec:
  internalTrafficPolicy: Local
  selector: {{- toYaml $selector | nindent 4 }}
  ports:
    - name: s3
      port: {{ .Values.service.port }}
      targetPort: s3
{{- end }}
