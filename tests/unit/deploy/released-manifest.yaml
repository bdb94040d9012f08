# Three peers in three zones: docs/operations/kubernetes.md. Enter your image below, and create the Secret first:
#   kubectl create namespace watchtower
#   kubectl -n watchtower create secret generic watchtower \
#     --from-literal=CLUSTER_SECRET="$(openssl rand -hex 32)" --from-literal=ADMIN_TOKEN="$(openssl rand -hex 32)"
apiVersion: v1
kind: ConfigMap
metadata: {name: watchtower, namespace: watchtower}
data:
  watchtower.yaml: |
    cluster:
      name: kubernetes
      secret: ${CLUSTER_SECRET}
      peers:
        watchtower-0:
          raft: watchtower-0.peers.watchtower.svc.cluster.local:7700
          http: http://watchtower-0.peers.watchtower.svc.cluster.local:8080
        watchtower-1:
          raft: watchtower-1.peers.watchtower.svc.cluster.local:7700
          http: http://watchtower-1.peers.watchtower.svc.cluster.local:8080
        watchtower-2:
          raft: watchtower-2.peers.watchtower.svc.cluster.local:7700
          http: http://watchtower-2.peers.watchtower.svc.cluster.local:8080
    http:
      # IPv6 and IPv4, whichever the pod has.
      listen: "[::]:8080"
      tokens:
        admin: {scope: admin, token: "${ADMIN_TOKEN}"}
    storage:
      # A folder of the peer's own: the top of a volume belongs to root.
      path: /var/lib/watchtower/data
    # Add your channels under `notify:`, and their tokens to the Secret.
    services:
      example: https://example.com
---
apiVersion: v1
kind: Service
metadata: {name: peers, namespace: watchtower}
spec:
  clusterIP: None
  # No peer is ready before it has found the others.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: watchtower}
  ports:
    - {name: raft, port: 7700}
    - {name: http, port: 8080}
---
apiVersion: v1
kind: Service
metadata: {name: watchtower, namespace: watchtower}
spec:
  selector: {app.kubernetes.io/name: watchtower}
  sessionAffinity: ClientIP
  ports:
    - {name: http, port: 8080}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: watchtower, namespace: watchtower}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: watchtower}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: watchtower, namespace: watchtower}
spec:
  serviceName: peers
  replicas: 3
  # Started one by one, the first peer would wait for the others for ever.
  podManagementPolicy: Parallel
  # A restarted peer has no votes until it has probed. Use the interval of your slowest service.
  minReadySeconds: 60
  selector:
    matchLabels: {app.kubernetes.io/name: watchtower}
  template:
    metadata:
      labels: {app.kubernetes.io/name: watchtower}
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            # With fewer than three zones, remove this term.
            - topologyKey: topology.kubernetes.io/zone
              labelSelector:
                matchLabels: {app.kubernetes.io/name: watchtower}
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: watchtower}
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The pause container then reaps what exec probes leave behind.
      shareProcessNamespace: true
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        # Otherwise each start would open the peer's files to the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
        sysctls:
          # For icmp:// services.
          - {name: net.ipv4.ping_group_range, value: "10001 10001"}
      containers:
        - name: watchtower
          image: registry.example.com/watchtower:VERSION
          env:
            - name: WATCHTOWER_PEER
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
          envFrom:
            - secretRef: {name: watchtower}
          ports:
            - {name: raft, containerPort: 7700}
            - {name: http, containerPort: 8080}
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 150
          # /livez passes without a majority: the last peer must stay to report that.
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            # With the default of 3, a peer would be restarted while `chaos run kill-alerter` freezes it.
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          # No CPU limit: a throttled peer is unhealthy and loses its votes.
          resources:
            requests: {cpu: 250m, memory: 512Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/watchtower, readOnly: true}
            - {name: data, mountPath: /var/lib/watchtower}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: config
          configMap: {name: watchtower}
        - name: tmp
          emptyDir: {sizeLimit: 256Mi}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
