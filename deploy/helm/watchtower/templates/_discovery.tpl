{{- define "watchtower.valuesChecksum" -}}
values-{{ print (include "watchtower.settings" .) .Values.discovery.schedule | sha256sum | trunc 16 }}
{{- end }}

{{/* The key of the Secret that has the ping key. */}}
{{- define "watchtower.pingKey" -}}
{{- $written := (include "watchtower.http" . | fromYaml).ping_key | toString }}
{{- if not (regexMatch "^\\$\\{\\w+\\}$" $written) }}
  {{- fail "discovery reads the ping key from the Secret; write http.ping_key like ${PING_KEY}" }}
{{- end }}
{{- trimAll "${}" $written }}
{{- end }}

{{/* The variables by which `watchtower` reaches the peers. */}}
{{- define "watchtower.adminEnv" -}}
{{- $urls := list }}
{{- range until (int .Values.peers) }}{{ $urls = append $urls (include "watchtower.peerUrl" (list $ .)) }}{{ end -}}
- {name: WATCHTOWER_URL, value: {{ join " " $urls | quote }}}
- name: WATCHTOWER_TOKEN
  valueFrom:
    secretKeyRef: {name: {{ quote .Values.existingSecret }}, key: ADMIN_TOKEN}
{{- end }}

{{- define "watchtower.checkDiscovery" -}}
{{- $name := include "watchtower.name" . }}
{{- if (.Values.discovery).enabled }}
  {{- if not .Values.discovery.schedule }}
    {{- fail "discovery.schedule is missing; after an older chart, use --reset-then-reuse-values instead of --reuse-values" }}
  {{- end }}
  {{- if and (regexMatch "(?m)^include:" .Values.config) (not (regexMatch "(?m)^[^#\\n]*[ \\[,'\"]discovery\\.yaml" .Values.config)) }}
    {{- fail "add discovery.yaml to the `include:` of `config`; it has the heartbeat of the discovery" }}
  {{- end }}
  {{- $key := include "watchtower.pingKey" . }}
  {{- $secret := lookup "v1" "Secret" .Release.Namespace .Values.existingSecret }}
  {{- if and $secret (not (dig "data" $key "" $secret)) }}
    {{- fail (printf "the heartbeat of the discovery needs %s in the Secret %s; make one with `openssl rand -hex 16`" $key .Values.existingSecret) }}
  {{- end }}
{{- else if lookup "v1" "ConfigMap" .Release.Namespace $name | dig "data" "discovery.yaml" "" }}
  {{- if lookup "batch/v1" "CronJob" .Release.Namespace (print $name "-sync") }}
    {{- fail (printf "the revision of the discovery would override these and all later values; first delete cronjob/%s-sync, and run `watchtower config use-files` in a peer's pod, which drops the synced services" $name) }}
  {{- end }}
{{- end }}
{{- end }}
