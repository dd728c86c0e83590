{{/* Takes a list of the root and a pool. */}}
{{- define "holdfast.statefulSet" -}}
{{- $pool := last . }}
{{- $root := first . }}
{{- with $root }}
{{- $isPersistent := include "holdfast.isPersistent" . }}
{{- $drives := untilStep 1 (int (add1 $pool.drives.count)) 1 }}
{{- $import := .Values.importFrom | default dict }}
{{- $provision := include "holdfast.provision" . }}
{{- $annotations := merge (dict) (.Values.podAnnotations | default dict) }}
{{- with $provision }}{{ $_ := set $annotations "checksum/provision" (sha256sum .) }}{{ end }}
{{- $security := .Values.podSecurityContext | default dict | deepCopy }}
{{- if and $import.existingClaim $security.runAsUser (not $security.supplementalGroups) }}
  {{- /* The group that owns the files in MinIO's chart. */}}
  {{- $_ := set $security "supplementalGroups" (list 1000) }}
{{- end }}
{{- $own := dict "holdfast/chart" .Template.BasePath "argocd.argoproj.io/sync-options" "Prune=false" }}
{{- if .Values.pools }}{{ $_ := set $own "helm.sh/resource-policy" "keep" }}{{ end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $pool.statefulSet }}
  {{- include "holdfast.metadata" (list . dict $own) | nindent 2 }}
spec:
  replicas: {{ $pool.nodes }}
  serviceName: {{ include "holdfast.fullname" . }}-nodes
  # The nodes of a new cluster wait for each other. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- merge (include "holdfast.selector" . | fromYaml) $pool.labels | toYaml | nindent 6 }}
  template:
    metadata:
      {{- include "holdfast.labelsAndAnnotations" (list . (merge (dict) $pool.labels (.Values.podLabels | default dict)) $annotations) | nindent 6 }}
    spec:
      {{- include "holdfast.podFields" . | nindent 6 }}
      # The preStop hook's wait, then time for connections, drives and traces to close.
      terminationGracePeriodSeconds: {{ add .Values.rollout.maxWaitSeconds 45 }}
      {{- with $security }}
      securityContext: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with include "holdfast.spread" (list . $pool.labels) | fromYamlArray }}
      topologySpreadConstraints: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $pool.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $pool.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity: {{- include "holdfast.affinity" (list . $pool) | nindent 8 }}
      containers:
        - name: holdfast
          {{- include "holdfast.containerFields" . | nindent 10 }}
          args:
            - server
            - --console-address={{ ternary ":9001" "off" .Values.console.enabled }}
            {{- if or $pool.drives.allowRootDisk (not $isPersistent) }}
            - --allow-root-disk
            {{- end }}
            # A pod recognizes itself by its full name, which is in its /etc/hosts from the start.
            {{- range include "holdfast.pools" . | fromYamlArray }}
            - {{ include "holdfast.poolUrl" (list $root .) }}/mnt/holdfast{1...{{ .drives.count }}}
            {{- end }}
          env:
            {{- include "holdfast.chartEnv" . | nindent 12 }}
            {{- if .Values.tlsSecret }}
            # For `kubectl exec POD -- adminctl`, which needs a name that the certificate covers.
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: HOLDFAST_ENDPOINT
              value: https://$(POD_NAME).{{ include "holdfast.domain" . }}:9000
            {{- end }}
            {{- with include "holdfast.parity" . }}
            - name: HOLDFAST_PARITY
              value: {{ quote . }}
            {{- end }}
            {{- if $provision }}
            - name: HOLDFAST_PROVISION_FILE
              value: /etc/holdfast/provision/provision.json
            {{- end }}
            {{- if $import.existingClaim }}
            - name: HOLDFAST_IMPORT_FROM
              value: {{ printf "/mnt/minio/%s" ($import.subPath | default "") | clean | quote }}
            {{- end }}
            {{- include "holdfast.userEnv" (list .Values.env .Values.extraEnv) | nindent 12 }}
          ports:
            - name: s3
              containerPort: 9000
            {{- if .Values.console.enabled }}
            - name: console
              containerPort: 9001
            {{- end }}
          lifecycle:
            # Kubernetes knows only about pods, not about failed drives or rebuilds. The node keeps
            # serving its peers until the cluster can do without it. The first pause lets the
            # Service stop sending new clients. A node that does not respond is not waited for.
            preStop:
              exec:
                command:
                  - /bin/bash
                  - -c
                  - |
                    sleep 5
                    while ((SECONDS < {{ int .Values.rollout.maxWaitSeconds }})); do
                      status=$(curl --disable --noproxy '*' --insecure --silent --max-time 10 \
                        --output /dev/null --write-out '%{http_code}' \
                        {{ include "holdfast.scheme" . }}://127.0.0.1:9000/_health/may-stop)
                      [ "$status" = 412 ] || break
                      sleep 2
                    done
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            {{- range $drive := $drives }}
            - name: drive{{ $drive }}
              mountPath: /mnt/holdfast{{ $drive }}
            {{- end }}
            {{- include "holdfast.volumeMounts" . | nindent 12 }}
            {{- if $import.existingClaim }}
            - { name: minio, mountPath: /mnt/minio, readOnly: true }
            {{- end }}
            {{- if $provision }}
            - name: provision
              mountPath: /etc/holdfast/provision
            {{- end }}
      {{- $volumes := include "holdfast.volumes" . }}
      {{- if or $volumes $provision $import.existingClaim (not $isPersistent) }}
      volumes:
        {{- if $provision }}
        - name: provision
          projected:
            defaultMode: 0440
            sources: {{- include "holdfast.provisionSources" . | nindent 14 }}
        {{- end }}
        {{- $volumes | nindent 8 }}
        {{- with $import.existingClaim }}
        - name: minio
          persistentVolumeClaim: { claimName: {{ quote . }}, readOnly: true }
        {{- end }}
        {{- if not $isPersistent }}
        {{- range $drives }}
        - { name: drive{{ . }}, emptyDir: {} }
        {{- end }}
        {{- end }}
      {{- end }}
  {{- if $isPersistent }}
  volumeClaimTemplates:
    {{- range $drive := $drives }}
    {{- /* Without the type, which the API server adds, Argo CD can report a difference forever. */}}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: drive{{ $drive }}
        {{- if $root.Values.lockNodeCount }}
        # Unlike `replicas`, this cannot change.
        annotations: { holdfast/nodes: {{ quote $pool.nodes }} }
        {{- end }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $pool.drives.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ toJson $pool.drives.size }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
