{{- $name := include "holdfast.fullname" . -}}
# Gives each pod a DNS name before it is ready, because nodes become ready by finding each other.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  {{- include "holdfast.metadata" (list . (dict "app.kubernetes.io/component" "nodes")) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "holdfast.selector" . | nindent 4 }}
  ports:
    - name: s3
      port: 9000
---
# The Service for clients. It includes the pods that can serve at least reads.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  {{- include "holdfast.metadata" (list . .Values.service.labels .Values.service.annotations) | nindent 2 }}
spec:
  type: {{ .Values.service.type }}
  {{- if ne .Values.service.type "ClusterIP" }}
  externalTrafficPolicy: {{ .Values.service.externalTrafficPolicy | default "Local" }}
  {{- end }}
  selector: {{- include "holdfast.selector" . | nindent 4 }}
  ports:
    - name: s3
      port: {{ .Values.service.port }}
      targetPort: s3
      {{- with .Values.service.nodePort }}
      {{- if eq $.Values.service.type "ClusterIP" }}
      {{- fail "service.nodePort needs service.type NodePort or LoadBalancer" }}
      {{- end }}
      nodePort: {{ . }}
      {{- end }}
{{- if .Values.console.enabled }}
---
# The web console has its own Service, so that exposing S3 does not expose it.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-console
  {{- include "holdfast.metadata" (list .) | nindent 2 }}
spec:
  type: {{ .Values.console.serviceType }}
  {{- if ne .Values.console.serviceType "ClusterIP" }}
  externalTrafficPolicy: {{ .Values.service.externalTrafficPolicy | default "Local" }}
  {{- end }}
  selector: {{- include "holdfast.selector" . | nindent 4 }}
  ports:
    - name: console
      port: 9001
      targetPort: console
      {{- with .Values.console.nodePort }}
      {{- if eq $.Values.console.serviceType "ClusterIP" }}
      {{- fail "console.nodePort needs console.serviceType NodePort or LoadBalancer" }}
      {{- end }}
      nodePort: {{ . }}
      {{- end }}
{{- end }}
---
# A drain may evict only one pod at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  {{- include "holdfast.metadata" (list .) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "holdfast.selector" . | nindent 6 }}
