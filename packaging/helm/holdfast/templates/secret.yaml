{{- if not .Values.existingSecret }}
{{- $old := (lookup "v1" "Secret" .Release.Namespace .Release.Name).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}
  # Like the volumes, the credentials are kept when the release is uninstalled.
  {{- include "holdfast.metadata" (list . dict (dict "helm.sh/resource-policy" "keep")) | nindent 2 }}
data:
  HOLDFAST_ROOT_USER: {{ $old.HOLDFAST_ROOT_USER | default (randAlphaNum 16 | b64enc) }}
  HOLDFAST_ROOT_PASSWORD: {{ $old.HOLDFAST_ROOT_PASSWORD | default (randAlphaNum 32 | b64enc) }}
  HOLDFAST_CLUSTER_SECRET: {{ $old.HOLDFAST_CLUSTER_SECRET | default (randAlphaNum 48 | b64enc) }}
{{- end }}
