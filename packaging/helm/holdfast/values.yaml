# See docs/kubernetes.md.

# Resources are named after the release. `nameOverride` makes that RELEASE-NAMEOVERRIDE, and
# `fullnameOverride` replaces it. The result is called NAME below, and cannot change later.
nameOverride: ""
fullnameOverride: ""

# The cluster's first pool. Each node is a pod, and each drive is a PersistentVolume.
# `nodes` and `drives.count` cannot change, except that `nodes: 0` removes a retired pool.
# To add capacity, append to `pools`. See "Add nodes or drives" in docs/kubernetes.md.
nodes: 4
# Parity drives per erasure set, from 1 to half of a set. Empty means half of a set, at most 4.
# It applies only when a pool is created. See docs/sizing.md.
parity: null
drives:
  # Drives per node.
  count: 4
  size: 1Ti
  # Use a class of local disks if you can. Empty means the cluster's default class.
  storageClass: ""
  # Accept volumes that are directories on the host's root disk, as in kind and k3s. For tests only.
  allowRootDisk: false

persistence:
  # With `false`, the drives are emptyDir volumes, which are deleted with their pod. For tests only.
  enabled: true

# Further pools, each a StatefulSet named NAME-POOL. An entry may also have its own `parity`,
# `nodeSelector`, `tolerations` and `affinity`, and inherits what it leaves out.
#   - {name: second, nodes: 8, drives: {count: 8, size: 15Ti}}
# Remove an entry only after `adminctl pool status` shows its pool as retired.
pools: []

# Have the API server refuse a StatefulSet whose node count changed. Set it for `kubectl apply`,
# where the chart cannot check that. It needs persistence. To change it later, first run
# `kubectl delete statefulset --cascade=orphan` for each pool.
lockNodeCount: false

image:
  repository: holdfast
  # Empty means the chart's version. The chart's probes do not work with an older image.
  # See docs/upgrade.md.
  tag: ""
  # Pins the image, whatever its tag points to: sha256:...
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The name of a Secret with HOLDFAST_ROOT_USER, HOLDFAST_ROOT_PASSWORD and HOLDFAST_CLUSTER_SECRET.
# If this is empty, the first installation generates the credentials and upgrades keep them.
# Argo CD and `helm template` require it, because they cannot see whether credentials exist.
existingSecret: ""

# The name of a kubernetes.io/tls Secret that also has ca.crt. Empty means no TLS. The certificate
# must cover *.NAME-nodes.NAMESPACE.svc.cluster.local and the name that clients use.
tlsSecret: ""

# Encryption at rest. See docs/encryption.md.
encryption:
  # The mode of new objects in buckets without a default: "off", s3 or kms. Empty means off.
  mode: ""
  # The name of a Secret with HOLDFAST_KMS_KEY, or with the HOLDFAST_KMS_VAULT_* settings. If this
  # is empty, the root key is derived from the cluster secret. Back up whichever Secret holds it.
  existingSecret: ""

# Buckets and users that the nodes create at startup, with the fields of MinIO's chart. See
# docs/provisioning.md. A change restarts the pods. Removing an entry withdraws its access, and
# deletes no data.
#   - {name: backups, policy: none, versioning: true, objectlocking: true}
buckets: []
#   - {name: backup, statements: [{actions: ["s3:*"], resources: ["arn:aws:s3:::backups/*"]}]}
policies: []
#   - {accessKey: alice, existingSecret: alice, existingSecretKey: password, policy: backup}
users: []
#   - {name: operators, members: [alice], policy: diagnostics}
groups: []
# Access keys of users.
#   - {accessKey: nightly, existingSecret: nightly, existingSecretKey: password, user: alice}
svcaccts: []
# Tiers for the buckets' lifecycle rules. See docs/tiers.md.
#   - {name: WARM, url: "https://cold.example/warm", accessKey: hot, existingSecret: cold, existingSecretKey: password}
tiers: []

# Let pods sign in with their service account tokens.
serviceAccountAuth:
  # Comma-separated policies by NAMESPACE/ACCOUNT or NAMESPACE/*. Other accounts are refused.
  #   ml/trainer: readwrite
  policies: {}
  # The audience of the pods' projected tokens.
  audience: holdfast

# Copy the data of a stopped standalone MinIO at the first start. It needs `nodes: 1`.
importFrom:
  # MinIO's PersistentVolumeClaim, which is mounted read-only.
  existingClaim: ""
  # MinIO's directory in that volume, if its chart had `persistence.subPath` or `bucketRoot`.
  subPath: ""
  # MinIO's Secret, whose rootUser and rootPassword are copied into the generated Secret.
  rootSecret: ""

# A cache on each GPU node, without any of the cluster's secrets. The Service NAME-cache
# sends a pod to the cache on its own machine.
cache:
  enabled: false
  # This or `affinity` is required: {nvidia.com/gpu.present: "true"}
  nodeSelector: {}
  affinity: {}
  tolerations: []
  # How many pods an update may leave unavailable, including those of dead machines: 5 or "25%".
  # Empty means 10 % and at least 2, or always 2 where Helm cannot query the cluster.
  maxUnavailable: ""
  # An existing account. Empty creates one for the caches, which needs no permissions.
  serviceAccountName: ""
  # A cache sizes its buffers by its memory limit.
  resources: {limits: {memory: 4Gi}}
  # The caches' variables. They do not get the nodes' `env`.
  env: {}
  # Required with `tlsSecret`: caches serve plain HTTP, so `aws:SecureTransport` is false.
  plainHttp: false
  # If the nodes' certificate is from a private CA, a Secret with only ca.crt.
  caSecret: ""
  # For warming and `peers`, a Secret with only the accessKey and secretKey of a read-only user.
  keySecret: ""
  # Without a disk, only the memory is used.
  disk:
    # A directory that the pods' user can write to: /mnt/nvme/holdfast
    hostPath: ""
    # Or a volume that ends with the pod: {emptyDir: {}} or {ephemeral: {volumeClaimTemplate: ...}}
    volume: {}
    # The most space that it takes: 2Ti
    size: ""
  # Let the caches fill each other, so that a model leaves the store once. It needs `keySecret` and
  # a disk.
  peers:
    enabled: false
    port: 9002
    # The most that a cache sends to others in a second: 500MiB. Empty means 3GiB.
    upload: ""
  # Let pods mount models as volumes. It needs `disk.hostPath`, and adds a privileged container.
  csi:
    enabled: false
    # The `driver` of the pods' volumes. Each release in a Kubernetes cluster needs its own.
    driverName: holdfast
    # The kubelet's --root-dir, which k0s and MicroK8s change.
    kubeletDir: /var/lib/kubelet
    resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 512Mi}}

# A caching gateway on each selected machine. The Service NAME-gateway sends a pod to the gateway on
# its own machine. Gateways hold the cluster secret, so select only machines that you trust.
gateway:
  enabled: false
  # This or `affinity` is required: {nvidia.com/gpu.present: "true"}
  nodeSelector: {}
  affinity: {}
  tolerations: []
  # As `cache.maxUnavailable`.
  maxUnavailable: ""
  # Without a memory limit, a gateway sizes its buffers and its cache by the whole machine.
  resources: {}
  # Added to `env`, and overrides it: {HOLDFAST_READ_CACHE: 8GiB}
  env: {}
  # Serve plain HTTP although the nodes use TLS. The pods then mount no private key.
  plainHttp: false
  # With plainHttp, a Secret with only ca.crt, so that these machines cannot read `tlsSecret`.
  caSecret: ""
  # A cache on each machine's own disk, which survives restarts.
  cache:
    # A directory that the pods' user can write to: /mnt/nvme/holdfast
    hostPath: ""
    # Or a volume that ends with the pod: {emptyDir: {}} or {ephemeral: {volumeClaimTemplate: ...}}
    volume: {}
    # The most space that it takes: 2Ti
    size: ""

# Accept connections only from the release's own pods and from these peers. Egress stays open.
networkPolicy:
  enabled: false
  # Entries of a NetworkPolicy's `from`, for S3 and metrics. Empty means this namespace's pods.
  #   - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
  from: []
  # The same for the web console.
  consoleFrom: []

# The Service for S3 clients.
service:
  type: ClusterIP
  port: 9000
  # A fixed port for the types NodePort and LoadBalancer. With 0, Kubernetes picks one.
  nodePort: 0
  # For those types, also of the console. With Local, only machines that run a pod respond. With
  # Cluster, all do, but policies see a machine's internal address instead of the client's.
  externalTrafficPolicy: Local
  labels: {}
  annotations: {}

# The web console, on port 9001 of the Service NAME-console. For share links that work outside
# the cluster, set HOLDFAST_PUBLIC_URL in `env`.
console:
  enabled: true
  serviceType: ClusterIP
  nodePort: 0
  # As `ingress` below. The console needs a host name of its own.
  ingress:
    enabled: false
    className: ""
    hosts: []
    tls: []
    labels: {}
    annotations: {}

# An Ingress for S3 clients. S3 signatures cover the host and the path, so the controller must
# pass both on unchanged, and S3 cannot be served below a path prefix.
ingress:
  enabled: false
  className: ""
  # For virtual-hosted-style requests, add "*.s3.example.com" and set HOLDFAST_DOMAIN in `env`.
  # For websites, add "*.sites.example" and set HOLDFAST_WEBSITE_DOMAIN.
  hosts: []
  # Entries of the Ingress's spec.tls: [{secretName: s3-tls, hosts: [s3.example.com]}]
  tls: []
  labels: {}
  # Turn off the controller's limit on request size and its buffering. For ingress-nginx:
  #   nginx.ingress.kubernetes.io/proxy-body-size: "0"
  #   nginx.ingress.kubernetes.io/proxy-request-buffering: "off"
  #   nginx.ingress.kubernetes.io/backend-protocol: HTTPS   # if tlsSecret is set
  annotations: {}

# Resources for the Prometheus Operator.
metrics:
  # Create a ServiceMonitor. Its job label is holdfast/NAMESPACE/NAME. Gateways get their own, with
  # the job label holdfast-gateway/NAMESPACE/NAME.
  serviceMonitor: false
  # The name of a Secret whose key `token` holds the output of `adminctl metrics token`.
  # It is not needed if `env` sets HOLDFAST_METRICS to public.
  tokenSecret: ""
  # Create a PrometheusRule from a rule file: --set-file metrics.alertRules=alerts.yaml
  # The rules cover all clusters that one Prometheus scrapes, so set this for one release only.
  alertRules: ""
  # Labels for these resources, for the selectors of your Prometheus: {release: prometheus}
  labels: {}

# Other settings, such as HOLDFAST_DOMAIN or OTEL_EXPORTER_OTLP_ENDPOINT. $(NAME) is not expanded.
# Quote values that YAML would change before the chart sees them, such as "007" and "1.10".
env: {}
# More variables in Kubernetes' own format, for `valueFrom` and $(NAME). Use it for the secrets of
# MINIO_NOTIFY_* targets (docs/notifications.md).
extraEnv: []
# More volumes for nodes and gateways, in Kubernetes' own format.
extraVolumes: []
extraVolumeMounts: []

# See docs/sizing.md. A node sizes its buffers by the memory limit.
resources: {}

rollout:
  # How long a terminating pod keeps running while the cluster would lose quorum without it.
  # After this time it stops anyway. Raise it if drains should wait for a whole rebuild.
  maxWaitSeconds: 600

# Labels and annotations for all resources and pods.
commonLabels: {}
commonAnnotations: {}
# Labels and annotations for the pods only.
podLabels: {}
podAnnotations: {}

# OpenShift assigns the IDs itself: set runAsUser, runAsGroup and fsGroup to null there.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  # Otherwise Kubernetes changes the group of every file at every start.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
# The security context of the container.
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
# Empty means the namespace's default. The account needs no permissions.
serviceAccountName: ""

# Require a separate machine for each node, because nodes on one machine fail together.
# With `false`, separate machines are only preferred.
machineEach: true
# Spread the nodes evenly over zones: preferred, required or none.
zoneSpread: preferred
# More spread constraints, such as for racks. One for zones replaces `zoneSpread`.
# A constraint without a labelSelector selects this release's pods.
topologySpreadConstraints: []
nodeSelector: {}
tolerations: []
# Added to the rule of `machineEach`.
affinity: {}
priorityClassName: ""

# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local
