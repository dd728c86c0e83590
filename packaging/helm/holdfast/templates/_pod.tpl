{{/* The parts of a pod that nodes and gateways have in common. With `plainHttp` in the
context, the pod gets no certificate of its own. */}}

{{- define "holdfast.podFields" -}}
automountServiceAccountToken: false
# Kubernetes would set variables that begin with HOLDFAST_.
enableServiceLinks: false
{{- with .Values.serviceAccountName }}
serviceAccountName: {{ . | quote }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . | quote }}
{{- end }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "holdfast.image" -}}
image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
  {{- with .Values.image.digest }}@{{ . }}{{ end }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end }}

{{- define "holdfast.containerFields" -}}
{{ include "holdfast.image" . }}
envFrom:
  - secretRef:
      name: {{ include "holdfast.secret" . }}
  {{- with (.Values.encryption).existingSecret }}
  - secretRef:
      name: {{ . | quote }}
  {{- end }}
{{- $probe := dict "port" "s3" "scheme" (.plainHttp | default false | ternary "http" (include "holdfast.scheme" .) | upper) }}
# A node is live as soon as it listens, also while it waits for its peers.
startupProbe:
  httpGet: {{- merge (dict "path" "/_health/live") $probe | toYaml | nindent 4 }}
  periodSeconds: 5
  failureThreshold: 60
livenessProbe:
  httpGet: {{- merge (dict "path" "/_health/live") $probe | toYaml | nindent 4 }}
  timeoutSeconds: 10
  failureThreshold: 12
# Ready while reads work. A pod that has just started is ready only when its drives
# are back, so that the rollout does not go on too early.
readinessProbe:
  httpGet: {{- merge (dict "path" "/_health/serving") $probe | toYaml | nindent 4 }}
  periodSeconds: 5
  timeoutSeconds: 5
{{- with .Values.securityContext }}
securityContext: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "holdfast.chartEnv" -}}
{{- with (.Values.encryption).mode }}
- name: HOLDFAST_ENCRYPTION
  value: {{ . | quote }}
{{- end }}
{{- if .Values.tlsSecret }}
- name: HOLDFAST_CERTS_DIR
  value: /etc/holdfast/certs
{{- if .plainHttp }}
- name: HOLDFAST_ALLOW_PLAIN_HTTP
  value: "on"
{{- end }}
{{- end }}
{{- if (.Values.serviceAccountAuth).policies }}
- name: HOLDFAST_OPENID_CONFIG_URL_KUBERNETES
  value: https://kubernetes.default.svc/.well-known/openid-configuration
- name: HOLDFAST_OPENID_CLIENT_ID_KUBERNETES
  value: {{ .Values.serviceAccountAuth.audience | default "holdfast" | quote }}
- name: HOLDFAST_OPENID_SERVICE_ACCOUNT_DIR_KUBERNETES
  value: /etc/holdfast/kubernetes
{{- $entries := list }}
{{- range $account, $policies := .Values.serviceAccountAuth.policies }}
  {{- $subject := print "system:serviceaccount:" (replace "/" ":" $account) }}
  {{- with $policies }}{{ $entries = append $entries (print $subject "=" .) }}{{ end }}
{{- end }}
- name: HOLDFAST_OPENID_SUBJECT_POLICIES_KUBERNETES
  value: {{ join " " $entries | quote }}
{{- end }}
{{- end }}

{{/* Takes a list of `env` and `extraEnv`. */}}
{{- define "holdfast.userEnv" -}}
{{- range $name, $value := first . }}
- name: {{ $name | quote }}
  value: {{ include "holdfast.envValue" (list $name $value) }}
{{- end }}
{{- with last . }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "holdfast.volumeMounts" -}}
{{- if .Values.tlsSecret }}
- name: certs
  mountPath: /etc/holdfast/certs
{{- end }}
{{- if (.Values.serviceAccountAuth).policies }}
- name: kubernetes
  mountPath: /etc/holdfast/kubernetes
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "holdfast.volumes" -}}
{{- if .Values.tlsSecret }}
- name: certs
  secret:
    secretName: {{ and .plainHttp .Values.gateway.caSecret | default .Values.tlsSecret }}
    defaultMode: 0440
    items:
      {{- if not .plainHttp }}
      - { key: tls.crt, path: public.crt }
      - { key: tls.key, path: private.key }
      {{- end }}
      - { key: ca.crt, path: CAs/ca.crt }
{{- end }}
{{- if (.Values.serviceAccountAuth).policies }}
- name: kubernetes
  projected:
    sources:
      - serviceAccountToken: { path: token }
      - configMap: { name: kube-root-ca.crt, items: [{ key: ca.crt, path: ca.crt }] }
{{- end }}
{{- with .Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end }}
