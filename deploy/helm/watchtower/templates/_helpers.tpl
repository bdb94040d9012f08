{{/* A Service's name starts with a letter and has no dot. 45 characters leave room for the suffixes. */}}
{{- define "watchtower.name" -}}
{{- $name := .Release.Name }}
{{- if not (regexMatch "^([a-z].*)?watchtower" $name) }}{{ $name = print "watchtower-" $name }}{{ end }}
{{- if or (gt (len $name) 45) (contains "." $name) }}
{{- $name = print ($name | replace "." "-" | trunc 36) "-" (sha256sum $name | trunc 8) }}
{{- end }}
{{- .Values.fullnameOverride | default $name }}
{{- end }}

{{/* A selector is immutable, so it must not gain a label. */}}
{{- define "watchtower.selector" -}}
{app.kubernetes.io/name: {{ include "watchtower.name" . }}}
{{- end }}

{{- define "watchtower.peerService" -}}
{{ .Values.peerServiceName | default (print (include "watchtower.name" .) "-peers") }}
{{- end }}

{{- define "watchtower.peerDomain" -}}
{{ include "watchtower.peerService" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* Takes a list of the context and the number of a peer. */}}
{{- define "watchtower.peerUrl" -}}
http://{{ include "watchtower.name" (first .) }}-{{ last . }}.{{ include "watchtower.peerDomain" (first .) }}:8080{{ include "watchtower.basePath" (first .) }}
{{- end }}

{{/* Takes a list of the zones and the number of a peer. */}}
{{- define "watchtower.zone" -}}
{{ index (first .) (mod (last .) (len (first .))) }}
{{- end }}

{{- define "watchtower.basePath" -}}
{{ .Values.http.base_path | default "" | trimSuffix "/" }}
{{- end }}

{{- define "watchtower.http" -}}
{{- $http := dict }}
{{- if .Values.ingress.enabled }}
{{- $scheme := empty .Values.ingress.tlsSecret | ternary "http" "https" }}
{{- $url := print $scheme "://" .Values.ingress.host (include "watchtower.basePath" .) }}
{{- $http = dict "anonymous_read" false "public_url" $url }}
{{- end }}
{{- if (.Values.discovery).enabled }}{{ $_ := set $http "ping_key" "${PING_KEY}" }}{{ end }}
{{- $http = mergeOverwrite $http (deepCopy .Values.http) (dict "listen" "[::]:8080") }}
{{- if and .Values.serviceMonitor.enabled (eq (toString $http.anonymous_read) "false") }}
{{- $token := dict "scope" "read" "token" "${METRICS_TOKEN}" }}
{{- $http = mergeOverwrite $http (dict "tokens" (dict "service-monitor" $token)) }}
{{- end }}
{{- toYaml $http }}
{{- end }}

{{/* The file after the list of peers. A change of this restarts the pods; a change of the list must not. */}}
{{- define "watchtower.settings" -}}
{{- with regexFind "(?m)^(cluster|http|storage):" .Values.config }}
{{- fail (printf "move `%s` out of `config`, to the top level of the values" .) }}
{{- end }}
{{- toYaml .Values.cluster | indent 2 }}
http:
  {{- include "watchtower.http" . | nindent 2 }}
storage:
  # A folder of the peer's own: the top of a volume belongs to root.
  {{- merge (dict "path" "/var/lib/watchtower/data") .Values.storage | toYaml | nindent 2 }}
{{- if and (.Values.discovery).enabled (not (regexMatch "(?m)^include:" .Values.config)) }}
include: discovery.yaml
{{- end }}
{{ regexReplaceAll "(?m)^---\\s*$" (trimPrefix "\ufeff" .Values.config) "" | trimSuffix "\n" }}
{{- end }}

{{/* What the pods share that do not use the API of Kubernetes. */}}
{{- define "watchtower.podDefaults" -}}
automountServiceAccountToken: false
{{ include "watchtower.podScheduling" . }}
{{- with .Values.serviceAccountName }}
{{ dict "serviceAccountName" . | toYaml }}
{{- end }}
{{- end }}

{{- define "watchtower.podScheduling" -}}
enableServiceLinks: false
{{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $.Values $key }}
{{ dict $key . | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{- define "watchtower.podSecurity" -}}
runAsNonRoot: true
runAsUser: 10001
runAsGroup: 10001
seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "watchtower.containerDefaults" -}}
{{- $hint := "set image.repository and image.tag to the image that you have built" -}}
image: {{ print (required $hint .Values.image.repository) ":" (required $hint .Values.image.tag) | quote }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}
