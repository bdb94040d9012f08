{{- if .Values.serviceMonitor.enabled }}
{{- $hasToken := include "watchtower.http" . | fromYaml | dig "tokens" "service-monitor" "" }}
{{- /* A pod whose file names a missing variable does not start. */}}
{{- $keys := (lookup "v1" "Secret" .Release.Namespace .Values.existingSecret).data }}
{{- if and $hasToken $keys (not (hasKey $keys "METRICS_TOKEN")) }}
{{- fail (printf "scraping needs a token: add METRICS_TOKEN to the Secret %s" .Values.existingSecret) }}
{{- end }}
{{- $name := include "watchtower.name" . -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{ include "watchtower.labels" (list . .Values.serviceMonitor.labels) }}
spec:
  # Only one of the two Services, or every peer would be scraped twice.
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}, app.kubernetes.io/component: peers}
  endpoints:
    - port: http
      path: {{ print (include "watchtower.basePath" .) "/metrics" | quote }}
      interval: {{ .Values.serviceMonitor.interval }}
      {{- if $hasToken }}
      authorization:
        credentials: {name: {{ quote .Values.existingSecret }}, key: METRICS_TOKEN}
      {{- end }}
      # The labels of deploy/prometheus/prometheus.yml, which the rules and the dashboard expect.
      honorLabels: true
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: vantage}
        - {action: replace, replacement: watchtower/{{ .Release.Namespace }}/{{ $name }}, targetLabel: job}
        # In these metrics, `service` is a monitored service.
        - {action: labeldrop, regex: service}
{{- end }}
