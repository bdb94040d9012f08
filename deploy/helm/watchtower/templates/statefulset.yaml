{{- define "watchtower.pod" -}}
{{- $name := include "watchtower.name" . }}
{{- $selector := include "watchtower.selector" . }}
{{- $checksum := include "watchtower.settings" . | sha256sum -}}
metadata:
  labels: {{ include "watchtower.labels" (list . (merge (fromYaml $selector) (.Values.podLabels | default dict))) }}
  annotations:
    {{- merge (dict "checksum/config" $checksum) .Values.podAnnotations | toYaml | nindent 4 }}
spec:
  affinity:
    {{- if .Values.zones }}
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: topology.kubernetes.io/zone
          labelSelector:
            matchLabels: {app.kubernetes.io/name: {{ $name }}-anchor}
          matchLabelKeys: [apps.kubernetes.io/pod-index]
    {{- end }}
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        {{- if .Values.onePeerPerZone }}
        # With fewer zones than peers, remove this term.
        - topologyKey: topology.kubernetes.io/zone
          labelSelector:
            matchLabels: {{ $selector }}
        {{- end }}
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{ $selector }}
      {{- if not (or .Values.zones .Values.onePeerPerZone) }}
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: topology.kubernetes.io/zone
            labelSelector:
              matchLabels: {{ $selector }}
      {{- end }}
  {{- include "watchtower.podDefaults" . | nindent 2 }}
  # The pause container then reaps what exec probes leave behind.
  shareProcessNamespace: true
  terminationGracePeriodSeconds: 30
  securityContext:
    {{- include "watchtower.peerSecurity" . | nindent 4 }}
  containers:
    - name: watchtower
      {{- include "watchtower.containerDefaults" . | nindent 6 }}
      env:
        - name: WATCHTOWER_PEER
          valueFrom:
            fieldRef: {fieldPath: metadata.name}
        - {name: WATCHTOWER_READY_PEERS, value: {{ $name }}-ready.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}}
        # For the commands of `kubectl exec`.
        - {name: WATCHTOWER_CONFIG, value: /etc/watchtower/watchtower.yaml}
        {{- with .Values.extraEnv }}{{ toYaml . | nindent 8 }}{{ end }}
      envFrom:
        - secretRef: {name: {{ quote .Values.existingSecret }}}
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
        initialDelaySeconds: {{ int .Values.readyAfterSeconds }}
        # A peer that fails must leave the Service before a job has used up the retries of its ping.
        periodSeconds: 1
        timeoutSeconds: 3
        failureThreshold: 2
      # With a CPU limit, a throttled peer is unhealthy and loses its votes.
      resources:
        {{- toYaml .Values.resources | nindent 8 }}
      volumeMounts:
        - {name: config, mountPath: /etc/watchtower, readOnly: true}
        - {name: data, mountPath: /var/lib/watchtower}
        - {name: tmp, mountPath: /tmp}
        {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 8 }}{{ end }}
  volumes:
    - name: config
      configMap: {name: {{ $name }}}
    - name: tmp
      emptyDir: {sizeLimit: 256Mi}
    {{- with .Values.extraVolumes }}{{ toYaml . | nindent 4 }}{{ end }}
{{- end }}

{{- include "watchtower.checkShrinking" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "watchtower.metadata" (list . (include "watchtower.name" .)) | nindent 2 }}
  annotations:
    checksum/pod: {{ include "watchtower.pod" . | sha256sum | quote }}
spec:
  serviceName: {{ include "watchtower.peerService" . }}
  replicas: {{ int .Values.peers }}
  # Started one by one, the first peer would wait for the others for ever.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ include "watchtower.selector" . }}
  template:
    {{- include "watchtower.pod" . | nindent 4 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .Values.persistence.size }}}
