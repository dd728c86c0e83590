{{- $probe := dict "port" "s3" "scheme" (include "holdfast.scheme" . | upper) }}
{{- $pools := include "holdfast.pools" . | fromYamlArray }}
{{- $provision := include "holdfast.provision" . }}
{{- $annotations := merge (dict) (.Values.podAnnotations | default dict) }}
{{- with $provision }}{{ $_ := set $annotations "checksum/provision" (sha256sum .) }}{{ end }}
{{- range $pool := $pools }}
{{- with $ }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $pool.statefulSet }}
  {{- include "holdfast.metadata" (list .) | nindent 2 }}
spec:
  replicas: {{ $pool.nodes }}
  serviceName: {{ .Release.Name }}-nodes
  # The nodes of a new cluster wait for each other. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- merge (include "holdfast.selector" . | fromYaml) $pool.labels | toYaml | nindent 6 }}
  template:
    metadata:
      {{- include "holdfast.metadata" (list . (merge (dict) $pool.labels (.Values.podLabels | default dict)) $annotations) | nindent 6 }}
    spec:
      automountServiceAccountToken: false
      # Kubernetes would set variables that begin with HOLDFAST_.
      enableServiceLinks: false
      # The preStop hook's wait, then time for connections, drives and traces to close.
      terminationGracePeriodSeconds: {{ add .Values.rollout.maxWaitSeconds 45 }}
      {{- with .Values.podSecurityContext }}
      securityContext: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ . | quote }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      {{- with include "holdfast.spread" (list . $pool.labels) | fromYamlArray }}
      topologySpreadConstraints: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $pool.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $pool.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity:
        podAntiAffinity:
          {{- if .Values.machineEach }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "holdfast.selector" . | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "holdfast.selector" . | nindent 20 }}
          {{- end }}
      containers:
        - name: holdfast
          image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - server
            - --console-address={{ ternary ":9001" "off" .Values.console.enabled }}
            {{- if $pool.drives.allowRootDisk }}
            - --allow-root-disk
            {{- end }}
            # A pod recognizes itself by its full name, which is in its /etc/hosts from the start.
            {{- range $pools }}
            - {{ include "holdfast.scheme" $ }}://{{ .statefulSet }}-{0...{{ sub .nodes 1 }}}.{{ $.Release.Name }}-nodes.
              {{- $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}:9000/mnt/holdfast{1...{{ .drives.count }}}
            {{- end }}
          envFrom:
            - secretRef:
                name: {{ include "holdfast.secret" . }}
            {{- with (.Values.encryption).existingSecret }}
            - secretRef:
                name: {{ . | quote }}
            {{- end }}
          env:
            {{- with (.Values.encryption).mode }}
            - name: HOLDFAST_ENCRYPTION
              value: {{ . | quote }}
            {{- end }}
            {{- if .Values.tlsSecret }}
            - name: HOLDFAST_CERTS_DIR
              value: /etc/holdfast/certs
            # For `kubectl exec POD -- adminctl`, which needs a name that the certificate covers.
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: HOLDFAST_ENDPOINT
              value: https://$(POD_NAME).{{ .Release.Name }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:9000
            {{- end }}
            {{- if $provision }}
            - name: HOLDFAST_PROVISION_FILE
              value: /etc/holdfast/provision/provision.json
            {{- end }}
            {{- range $name, $value := .Values.env }}
            - name: {{ $name | quote }}
              value: {{ include "holdfast.envValue" (list $name $value) }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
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
          # A node is live as soon as it listens, also while it waits for its peers.
          startupProbe:
            httpGet: {{- merge (dict "path" "/_health/live") $probe | toYaml | nindent 14 }}
            periodSeconds: 5
            failureThreshold: 60
          livenessProbe:
            httpGet: {{- merge (dict "path" "/_health/live") $probe | toYaml | nindent 14 }}
            timeoutSeconds: 10
            failureThreshold: 12
          # Ready while reads work. A pod that has just started is ready only when its drives
          # are back, so that the rollout does not go on too early.
          readinessProbe:
            httpGet: {{- merge (dict "path" "/_health/serving") $probe | toYaml | nindent 14 }}
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          {{- with .Values.securityContext }}
          securityContext: {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            {{- range $drive := untilStep 1 (int (add $pool.drives.count 1)) 1 }}
            - name: drive{{ $drive }}
              mountPath: /mnt/holdfast{{ $drive }}
            {{- end }}
            {{- if .Values.tlsSecret }}
            - name: certs
              mountPath: /etc/holdfast/certs
            {{- end }}
            {{- if $provision }}
            - name: provision
              mountPath: /etc/holdfast/provision
            {{- end }}
      {{- if or .Values.tlsSecret $provision }}
      volumes:
        {{- if $provision }}
        - name: provision
          projected:
            defaultMode: 0440
            sources: {{- include "holdfast.provisionSources" . | nindent 14 }}
        {{- end }}
        {{- if .Values.tlsSecret }}
        - name: certs
          secret:
            secretName: {{ .Values.tlsSecret }}
            defaultMode: 0440
            items:
              - { key: tls.crt, path: public.crt }
              - { key: tls.key, path: private.key }
              - { key: ca.crt, path: CAs/ca.crt }
        {{- end }}
      {{- end }}
  volumeClaimTemplates:
    {{- range $drive := untilStep 1 (int (add $pool.drives.count 1)) 1 }}
    - metadata:
        name: drive{{ $drive }}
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
