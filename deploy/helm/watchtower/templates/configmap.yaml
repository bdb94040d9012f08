{{- $name := include "watchtower.name" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "watchtower.metadata" (list . $name) | nindent 2 }}
data:
  watchtower.yaml: |
    cluster:
      peers:
        {{- range until (int .Values.peers) }}
        {{- $host := printf "%s-%d.%s" $name . (include "watchtower.peerDomain" $) }}
        {{ $name }}-{{ . }}:
          raft: {{ $host }}:7700
          http: http://{{ $host }}:8080
          {{- if $.Values.zones }}
          zone: {{ include "watchtower.zone" (list $.Values.zones .) | quote }}
          {{- end }}
        {{- end }}
    {{- include "watchtower.settings" . | nindent 4 }}
  {{- if (.Values.discovery).enabled }}
  discovery.yaml: |
    services:
      # Helm: {{ include "watchtower.valuesChecksum" . }}
      kubernetes-discovery:
        heartbeat: {{ quote .Values.discovery.schedule }}
        tz: UTC
        grace: 10m
        severity: warning
        labels: {namespace: {{ quote .Release.Namespace }}}
  {{- end }}
