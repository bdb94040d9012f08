# Three peers in three zones. Create the Secret and enter your image: docs/operations/kubernetes.md.
# Generated from deploy/helm/watchtower by `python -m tests.manifest`.
# Checksum: b2452503c10b1ab0
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: watchtower
  namespace: "watchtower"
spec:
  # Also with more peers, because a service may be probed by only three of them.
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: watchtower}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: watchtower
  namespace: "watchtower"
data:
  watchtower.yaml: |
    cluster:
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
      name: kubernetes
      secret: ${CLUSTER_SECRET}
    http:
      listen: '[::]:8080'
      tokens:
        admin:
          scope: admin
          token: ${ADMIN_TOKEN}
    storage:
      # A folder of the peer's own: the top of a volume belongs to root.
      path: /var/lib/watchtower/data
    # Add your channels under `notify:`, and their tokens to the Secret.
    services:
      example: https://example.com
---
apiVersion: v1
kind: Service
metadata:
  name: peers
  namespace: "watchtower"
  labels: {"app.kubernetes.io/component":"peers","app.kubernetes.io/name":"watchtower"}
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
metadata:
  name: watchtower
  namespace: "watchtower"
  labels: {}
  annotations: {}
spec:
  selector: {app.kubernetes.io/name: watchtower}
  sessionAffinity: ClientIP
  # Shorter than the timeout of a ping, so that its retry need not go to the same dead node.
  sessionAffinityConfig: {clientIP: {timeoutSeconds: 5}}
  ports:
    - name: http
      port: 8080
---
# Its DNS name tells a peer without a majority whether the others have failed, or it is cut off from them.
apiVersion: v1
kind: Service
metadata:
  name: watchtower-ready
  namespace: "watchtower"
spec:
  clusterIP: None
  selector: {app.kubernetes.io/name: watchtower}
  ports:
    - {name: http, port: 8080}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: watchtower
  namespace: "watchtower"
  annotations:
    checksum/pod: "e02e15b4e6d2ef1d808ce722aefc2bfcddf345559faf6ae30bffcce921a9e94e"
spec:
  serviceName: peers
  replicas: 3
  # Started one by one, the first peer would wait for the others for ever.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: watchtower}
  template:
    metadata:
      labels: {"app.kubernetes.io/name":"watchtower"}
      annotations:
        checksum/config: e85ca919f4f91d2b217b8ed95639a84def36dbf8faab314973c2f9d17c59048d
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            # With fewer zones than peers, remove this term.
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
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
        sysctls:
        - name: net.ipv4.ping_group_range
          value: 10001 10001
      containers:
        - name: watchtower
          image: "registry.example.com/watchtower:VERSION"
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          env:
            - name: WATCHTOWER_PEER
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: WATCHTOWER_READY_PEERS, value: watchtower-ready.watchtower.svc.cluster.local}
            # For the commands of `kubectl exec`.
            - {name: WATCHTOWER_CONFIG, value: /etc/watchtower/watchtower.yaml}
          envFrom:
            - secretRef: {name: "watchtower"}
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
            # Without a majority one peer stays ready, so that the Service still has the pages.
            httpGet: {path: "/readyz?last_resort=1", port: http}
            # A restarted peer has no votes until it has probed. Use the interval of your slowest service.
            # Node drains ignore minReadySeconds, as do the rollouts of Parallel pods in older versions of Kubernetes.
            initialDelaySeconds: 60
            # A peer that fails must leave the Service before a job has used up the retries of its ping.
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: 2
          # With a CPU limit, a throttled peer is unhealthy and loses its votes.
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 250m
              memory: 512Mi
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
          requests: {storage: "10Gi"}
