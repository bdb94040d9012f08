{{- /*
The pods of a StatefulSet cannot have different node affinities. With one StatefulSet per zone, an upgrade would
restart a peer in each at once, and lose the majority. So an idle pod marks the zone of each peer, and the peer has an
affinity to the one with its number.
*/}}
{{- if .Values.zones }}
{{- if semverCompare "<1.31.0-0" .Capabilities.KubeVersion.Version }}
{{- fail "`zones` needs Kubernetes 1.31 or newer" }}
{{- end }}
{{- if and .Values.onePeerPerZone (lt (len (uniq .Values.zones)) (int .Values.peers)) }}
{{- fail "with `onePeerPerZone`, `zones` needs a different zone for each peer" }}
{{- end }}
{{- $name := print (include "watchtower.name" .) "-anchor" }}
{{- range $number := until (int .Values.peers) }}
{{- $zone := include "watchtower.zone" (list $.Values.zones $number) }}
{{- $live := lookup "apps/v1" "Deployment" $.Release.Namespace (print $name "-" $number) }}
{{- $before := dig "metadata" "annotations" "watchtower/zone" $zone $live }}
{{- if ne $before $zone }}
{{- fail (printf "peer %d and its volume are in %s, not in %s; list the zone of every peer in `zones`" $number $before $zone) }}
{{- end }}
{{- $labels := dict "app.kubernetes.io/name" $name "apps.kubernetes.io/pod-index" (toString $number) }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "watchtower.metadata" (list $ (print $name "-" $number)) | nindent 2 }}
  annotations: {watchtower/zone: {{ quote $zone }}}
spec:
  selector:
    matchLabels: {{ toJson $labels }}
  template:
    metadata:
      labels: {{ include "watchtower.labels" (list $ $labels) }}
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - {key: topology.kubernetes.io/zone, operator: In, values: [{{ quote $zone }}]}
      {{- include "watchtower.podDefaults" $ | nindent 6 }}
      terminationGracePeriodSeconds: 1
      securityContext:
        {{- include "watchtower.podSecurity" $ | nindent 8 }}
      containers:
        - name: anchor
          {{- include "watchtower.containerDefaults" $ | nindent 10 }}
          command: [sleep, infinity]
          resources:
            requests: {cpu: 1m, memory: 8Mi}
            limits: {memory: 32Mi}
{{- end }}
{{- end }}
