{{- $name := include "watchtower.name" . }}
{{- $service := merge dict (.Values.service | default dict) (dict "type" "ClusterIP" "port" 8080) }}
{{- $before := lookup "v1" "Service" .Release.Namespace $name | dig "spec" "type" "" }}
{{- if and (ne $service.type "ClusterIP") (ne $before $service.type) }}
  {{- include "watchtower.checkClosed" (list . $service.type) }}
{{- end -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "watchtower.peerService" . }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{ include "watchtower.labels" (list . (dict "app.kubernetes.io/name" $name "app.kubernetes.io/component" "peers")) }}
spec:
  clusterIP: None
  # No peer is ready before it has found the others.
  publishNotReadyAddresses: true
  selector: {{ include "watchtower.selector" . }}
  ports:
    - {name: raft, port: 7700}
    - {name: http, port: 8080}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{ include "watchtower.labels" (list . $service.labels) }}
  annotations: {{ $service.annotations | default dict | toJson }}
spec:
  selector: {{ include "watchtower.selector" . }}
  sessionAffinity: ClientIP
  # Shorter than the timeout of a ping, so that its retry need not go to the same dead node.
  sessionAffinityConfig: {clientIP: {timeoutSeconds: 5}}
  {{- /* The API refuses a key that the type does not have. */}}
  {{- $outside := list "type" "externalTrafficPolicy" }}
  {{- $keys := dict "NodePort" $outside "LoadBalancer" (concat $outside (list "loadBalancerClass" "loadBalancerSourceRanges")) }}
  {{- range $key := get $keys $service.type | default list }}
  {{- with get $service $key }}
  {{ $key }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  ports:
    - name: http
      port: {{ int $service.port }}
      {{- if ne (int $service.port) 8080 }}
      targetPort: http
      {{- end }}
      {{- if and $service.nodePort (ne $service.type "ClusterIP") }}
      nodePort: {{ int $service.nodePort }}
      {{- end }}
---
# Its DNS name tells a peer without a majority whether the others have failed, or it is cut off from them.
apiVersion: v1
kind: Service
metadata:
  {{- include "watchtower.metadata" (list . (print $name "-ready")) | nindent 2 }}
spec:
  clusterIP: None
  selector: {{ include "watchtower.selector" . }}
  ports:
    - {name: http, port: 8080}
