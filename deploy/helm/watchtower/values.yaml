# See docs/operations/kubernetes.md.

image:
  # Both are required. The tag may end in @sha256:DIGEST.
  repository: ""
  tag: ""
  # Always, IfNotPresent or Never. If this is empty, Kubernetes chooses by the tag.
  pullPolicy: ""
imagePullSecrets: []

# A Secret with CLUSTER_SECRET and ADMIN_TOKEN. Each of its keys is available as ${NAME}.
existingSecret: watchtower

# 3 to 9, each on its own node. An even number tolerates no more failures than one fewer.
peers: 3
# Whether a Job changes the members of the cluster when `peers` changes.
resizeJob: true

# Values of the node label topology.kubernetes.io/zone. The peers are assigned to them in turn.
# If this is empty, the scheduler prefers different zones, and the peers have no `zone:`.
zones: []
# Whether a peer stays Pending rather than share a zone.
onePeerPerZone: false

# The configuration, except `cluster`, `http` and `storage`.
# It is text because Helm sorts mappings, and the first channel is the default one.
config: |
  # Add your channels under `notify:`, and their tokens to the Secret.
  services:
    example: https://example.com
# The keys of those three sections. The chart adds cluster.peers, http.listen and storage.path.
cluster:
  name: kubernetes
  secret: ${CLUSTER_SECRET}
http:
  tokens:
    admin: {scope: admin, token: "${ADMIN_TOKEN}"}
storage: {}

# The Service for pages, pings and the API.
service:
  # ClusterIP, NodePort or LoadBalancer. With the last two the status URL needs a token, unless you set http.anonymous_read.
  type: ClusterIP
  port: 8080
  annotations: {}
  labels: {}
  # These are ignored if the type does not have them. 0 lets Kubernetes choose the port.
  nodePort: 0
  externalTrafficPolicy: ""
  loadBalancerClass: ""
  loadBalancerSourceRanges: []

ingress:
  # This also sets http.public_url and http.anonymous_read: false, unless you set them.
  enabled: false
  host: ""
  className: ""
  tlsSecret: ""
  annotations: {}

serviceMonitor:
  # The Secret needs METRICS_TOKEN, unless http.anonymous_read is true.
  enabled: false
  interval: 15s
  labels: {}

# A CronJob that monitors Ingresses and other routes: docs/guide/discovery.md. The Secret needs PING_KEY.
discovery:
  enabled: false
  # In UTC.
  schedule: "*/10 * * * *"
  # If this is empty, all namespaces are read, which needs a ClusterRole. Include those of the Gateways.
  namespaces: []
  # A label selector for Ingresses and other routes, such as monitored=true.
  selector: ""
  # API groups that are neither read nor in the role, such as traefik.io or route.openshift.io.
  skipApiGroups: []
  # https, if TLS ends before the cluster.
  scheme: ""
  # Whether a service is removed with its Ingress. Nothing then alerts if that is deleted by accident.
  prune: false
  # Whether `helm upgrade` may undo changes that were made in the browser or by a command.
  # A refusal names a value that allows it only for that `config`.
  overwrite: false
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 1Gi}

# A restarted peer has no votes until it has probed. Use the interval of your slowest service.
readyAfterSeconds: 60
# No CPU limit: a throttled peer is unhealthy and loses its votes.
resources:
  requests: {cpu: 250m, memory: 512Mi}
  limits: {memory: 1Gi}
nodeSelector: {}
tolerations: []
priorityClassName: ""
# For all objects and pods, but not for volume claims. The chart's own labels win.
commonLabels: {}
# Only for the pods of the peers, not for anchors and Jobs.
podLabels: {}
podAnnotations: {}
# For all pods. Each key replaces the chart's, and null removes it. The chart sets runAsNonRoot, seccompProfile, and
# 10001 as runAsUser and runAsGroup; for peers also fsGroup, fsGroupChangePolicy, and sysctls for icmp:// services.
podSecurityContext: {}
# Likewise. The chart sets allowPrivilegeEscalation, readOnlyRootFilesystem and capabilities.
securityContext: {}
# For OpenShift and other platforms that assign them: the chart sets no runAsUser, runAsGroup or fsGroup.
# Unlike null, this also works from a parent chart.
assignedUserIds: false
# An existing account, such as one with a role in AWS.
serviceAccountName: ""
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# These cannot be changed after the installation.
persistence:
  size: 10Gi
  storageClass: ""
fullnameOverride: ""
peerServiceName: ""
clusterDomain: cluster.local
