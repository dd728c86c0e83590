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
{{- $cache := $gateway.cache | default dict }}
{{- if and $cache.hostPath $cache.volume }}
{{- fail "set only one of gateway.cache.hostPath and gateway.cache.volume" }}
{{- end }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  {{- include "holdfast.metadata" (list .) | nindent 2 }}
spec:
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  # The old pod stops first. A second one would need the memory twice, and so would stay Pending
  # on a full machine, or preempt a model server.
  updateStrategy:
    rollingUpdate: { maxSurge: 0, maxUnavailable: {{ include "holdfast.maxUnavailable" (list . $name $gateway.maxUnavailable) }} }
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
            - name: HOLDFAST_CACHE_NAME
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
            {{- if or $cache.hostPath $cache.volume }}
            - name: HOLDFAST_CACHE_DIR
              value: /var/cache/holdfast
            - name: HOLDFAST_CACHE_SIZE
              value: {{ required "set gateway.cache.size" $cache.size | quote }}
            {{- else if $cache.size }}
            {{- fail "set gateway.cache.hostPath or gateway.cache.volume" }}
            {{- end }}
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
            {{- if or $cache.hostPath $cache.volume }}
            - name: disk-cache
              mountPath: /var/cache/holdfast
            {{- end }}
      volumes: {{- include "holdfast.volumes" $context | nindent 8 }}
        {{- with $cache.hostPath }}
        # If the directory is missing, the pod starts and reports that it cannot write there.
        - name: disk-cache
          hostPath: { path: {{ . | quote }}, type: DirectoryOrCreate }
        {{- end }}
        {{- with $cache.volume }}
        - name: disk-cache
          {{- toYaml . | nindent 10 }}
        {{- end }}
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
