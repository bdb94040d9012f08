{{/* Pods stop before their peers are removed from the cluster, so the others must be a majority of the old members. */}}
{{- define "watchtower.checkShrinking" -}}
{{- $name := include "watchtower.name" . }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $before := dig "spec" "replicas" 0 $live | int }}
{{- $staying := 0 }}
{{- $leaving := 0 }}
{{- range $number := until $before }}
  {{- range lookup "v1" "Pod" $.Release.Namespace (print $name "-" $number) | dig "status" "conditions" list }}
    {{- if and (eq .type "Ready") (eq .status "True") }}
      {{- if lt $number (int $.Values.peers) }}{{ $staying = add1 $staying }}{{ else }}{{ $leaving = add1 $leaving }}{{ end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if $leaving }}
  {{- if le $staying (div $before 2) }}
    {{- fail (printf "only %d ready peers of %d would stay, which is no majority; remove fewer at a time" $staying $before) }}
  {{- end }}
  {{- if ne (dig "metadata" "annotations" "checksum/pod" "" $live) (include "watchtower.pod" . | sha256sum) }}
    {{- fail "this would restart peers while others are removed; lower `peers` in an upgrade of its own" }}
  {{- end }}
  {{- if ne (dig "status" "updatedReplicas" 0 $live | int) $before }}
    {{- fail "the peers are being restarted; lower `peers` when the rollout is complete" }}
  {{- end }}
  {{- range (lookup "batch/v1" "Job" .Release.Namespace "").items }}
    {{- if and (hasPrefix (print $name "-resize-") .metadata.name) (not .status.succeeded) }}
      {{- fail (printf "the previous resize is not complete; see the log of job/%s" .metadata.name) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
