{{- if and ((.Values.cache).csi).enabled (not (.Values.cache).enabled) }}
{{- fail "cache.csi needs cache.enabled" }}
{{- end }}
{{- if and ((.Values.cache).peers).enabled (not (.Values.cache).enabled) }}
{{- fail "cache.peers needs cache.enabled" }}
{{- end }}
{{- if (.Values.cache).enabled }}
{{- $cache := .Values.cache }}
{{- $disk := $cache.disk | default dict }}
{{- if not (or $cache.nodeSelector $cache.affinity) }}
{{- fail "set cache.nodeSelector or cache.affinity to the machines that load models" }}
{{- end }}
{{- if and $disk.hostPath $disk.volume }}
{{- fail "set only one of cache.disk.hostPath and cache.disk.volume" }}
{{- end }}
{{- $volume := $disk.volume }}
{{- with $disk.hostPath }}
{{- $volume = dict "hostPath" (dict "path" . "type" "DirectoryOrCreate") }}
{{- end }}
{{- if and $disk.size (not $volume) }}
{{- fail "set cache.disk.hostPath or cache.disk.volume" }}
{{- end }}
{{- $csi := $cache.csi | default dict }}
{{- $driver := $csi.driverName | default "holdfast" }}
{{- $kubelet := $csi.kubeletDir | default "/var/lib/kubelet" }}
{{- if and $csi.enabled (not $disk.hostPath) }}
{{- fail "cache.csi needs cache.disk.hostPath, because the mounted models must outlast a cache's pod" }}
{{- end }}
{{- $peers := $cache.peers | default dict }}
{{- $peerPort := $peers.port | default 9002 | int }}
{{- if and $peers.enabled (not (and $cache.keySecret $volume)) }}
{{- fail "cache.peers needs cache.keySecret and cache.disk" }}
{{- end }}
{{- if and $peers.enabled (has $peerPort (list 9000 9001)) }}
{{- fail "choose another cache.peers.port: 9000 is for S3, and 9001 for the console" }}
{{- end }}
{{- if and .Values.tlsSecret (not $cache.plainHttp) }}
{{- fail "set cache.plainHttp to true: with tlsSecret, pods reach their cache without TLS" }}
{{- end }}
{{- if and .Values.tlsSecret (eq (toString $cache.caSecret) .Values.tlsSecret) }}
{{- fail "cache.caSecret must not be tlsSecret, whose private key the caches' machines could read; create a Secret with only ca.crt" }}
{{- end }}
{{- if and $cache.keySecret (has $cache.keySecret (list .Values.existingSecret .Values.tlsSecret (include "holdfast.fullname" .))) }}
{{- fail "cache.keySecret must not be a Secret of the nodes, which the caches' machines could then read; create one with only accessKey and secretKey" }}
{{- end }}
{{- $name := printf "%s-cache" (include "holdfast.fullname" .) }}
{{- $selector := dict "app.kubernetes.io/name" (print (include "holdfast.name" .) "-cache") "app.kubernetes.io/instance" .Release.Name }}
{{- $pod := include "holdfast.labelsAndAnnotations" (list . .Values.podLabels .Values.podAnnotations) | fromYaml }}
# The pods get none of the nodes' Secrets, variables, volumes or service account, because a machine
# can read whatever its pods refer to.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  {{- include "holdfast.metadata" (list .) | nindent 2 }}
spec:
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  # The old pod stops first, so that the new one needs no second reservation of memory.
  updateStrategy:
    rollingUpdate: { maxUnavailable: {{ include "holdfast.maxUnavailable" (list . $name $cache.maxUnavailable) }} }
  template:
    metadata: {{- mergeOverwrite $pod (dict "labels" $selector) | toYaml | nindent 6 }}
    spec:
      {{- include "holdfast.podFields" (dict "Values" (set (omit .Values "serviceAccountName") "serviceAccountName" ($cache.serviceAccountName | default $name))) | nindent 6 }}
      {{- with .Values.podSecurityContext }}
      securityContext: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- pick $cache "nodeSelector" "affinity" "tolerations" | toYaml | nindent 6 }}
      containers:
        - name: holdfast
          {{- include "holdfast.image" . | nindent 10 }}
          args:
            - cache
            - --address=:9000
            - --upstream
            {{- range include "holdfast.pools" . | fromYamlArray }}
            - {{ include "holdfast.poolUrl" (list $ .) }}
            {{- end }}
          env:
            - name: HOLDFAST_CACHE_NAME
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
            {{- with $cache.keySecret }}
            - name: HOLDFAST_CACHE_ACCESS_KEY
              valueFrom: { secretKeyRef: { name: {{ . | quote }}, key: accessKey } }
            - name: HOLDFAST_CACHE_SECRET_KEY
              valueFrom: { secretKeyRef: { name: {{ . | quote }}, key: secretKey } }
            {{- end }}
            {{- if .Values.tlsSecret }}
            - name: HOLDFAST_ALLOW_PLAIN_HTTP
              value: "on"
            {{- end }}
            {{- if $cache.caSecret }}
            - name: HOLDFAST_CERTS_DIR
              value: /etc/holdfast/certs
            {{- end }}
            {{- if $volume }}
            - name: HOLDFAST_CACHE_DIR
              value: /var/cache/holdfast
            - name: HOLDFAST_CACHE_SIZE
              value: {{ required "set cache.disk.size" $disk.size | quote }}
            {{- end }}
            {{- if $peers.enabled }}
            - name: POD_IP
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            # IPv6 needs the brackets, and IPv4 may have them.
            - name: HOLDFAST_CACHE_PEER_ADDRESS
              value: "[$(POD_IP)]:{{ $peerPort }}"
            {{- with $peers.upload }}
            - name: HOLDFAST_CACHE_PEER_UPLOAD
              value: {{ . | quote }}
            {{- end }}
            {{- end }}
            {{- include "holdfast.userEnv" (list ($cache.env | default dict) list) | nindent 12 }}
          ports:
            - name: s3
              containerPort: 9000
            {{- if $peers.enabled }}
            - name: peers
              containerPort: {{ $peerPort }}
            {{- end }}
          livenessProbe:
            httpGet: { path: /_health/live, port: s3 }
            timeoutSeconds: 10
            failureThreshold: 12
          # Ready even while the store is down, so that clients get an error that says so.
          readinessProbe:
            httpGet: { path: /_health/serving, port: s3 }
            periodSeconds: 2
            timeoutSeconds: 5
          {{- with .Values.securityContext }}
          securityContext: {{- toYaml . | nindent 12 }}
          {{- end }}
          resources: {{- $cache.resources | default dict | toYaml | nindent 12 }}
          volumeMounts:
            {{- if $cache.caSecret }}
            - name: certs
              mountPath: /etc/holdfast/certs
            {{- end }}
            {{- if $volume }}
            - name: disk-cache
              mountPath: /var/cache/holdfast
            {{- end }}
        {{- if $csi.enabled }}
        # In the cache's pod, the credentials of other pods reach the cache over loopback.
        - name: csi
          {{- include "holdfast.image" . | nindent 10 }}
          args:
            - csi
            - --cache-dir=/var/cache/holdfast
            - {{ print "--kubelet-dir=" $kubelet | quote }}
            - --driver-name={{ $driver }}
            - --node-name=$(NODE_NAME)
          env:
            - name: NODE_NAME
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
          # Kubernetes propagates the mounts only of a privileged container.
          securityContext:
            privileged: true
            runAsNonRoot: false
            runAsUser: 0
            readOnlyRootFilesystem: true
          resources: {{- $csi.resources | default dict | toYaml | nindent 12 }}
          volumeMounts:
            - name: disk-cache
              mountPath: /var/cache/holdfast
            - name: kubelet-pods
              mountPath: {{ print $kubelet "/pods" | quote }}
              mountPropagation: Bidirectional
            - name: kubelet-plugins
              mountPath: {{ print $kubelet "/plugins_registry" | quote }}
        {{- end }}
      volumes:
        {{- if $csi.enabled }}
        - name: kubelet-pods
          hostPath: { path: {{ print $kubelet "/pods" | quote }}, type: Directory }
        - name: kubelet-plugins
          hostPath: { path: {{ print $kubelet "/plugins_registry" | quote }}, type: Directory }
        {{- end }}
        {{- with $cache.caSecret }}
        - name: certs
          secret:
            secretName: {{ . | quote }}
            items: [{ key: ca.crt, path: CAs/ca.crt }]
        {{- end }}
        {{- with $volume }}
        - name: disk-cache
          {{- toYaml . | nindent 10 }}
        {{- end }}
{{- if $csi.enabled }}
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: {{ $driver | quote }}
  {{- include "holdfast.labelsAndAnnotations" (list .) | nindent 2 }}
spec:
  attachRequired: false
  volumeLifecycleModes: [Ephemeral]
  # Every user can read the files, and all pods share them.
  fsGroupPolicy: None
{{- end }}
{{- if not $cache.serviceAccountName }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  {{- include "holdfast.metadata" (list .) | nindent 2 }}
automountServiceAccountToken: false
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  {{- include "holdfast.metadata" (list . (dict "app.kubernetes.io/component" "cache")) | nindent 2 }}
spec:
  internalTrafficPolicy: Local
  selector: {{- toYaml $selector | nindent 4 }}
  ports:
    - name: s3
      port: {{ .Values.service.port }}
      targetPort: s3
{{- if .Values.metrics.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  {{- include "holdfast.metadata" (list . .Values.metrics.labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "holdfast.selector" . | nindent 6 }}
      app.kubernetes.io/component: cache
  endpoints:
    - port: s3
      path: /_metrics
      relabelings:
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_node_name]
          targetLabel: node
{{- end }}
{{- end }}
