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

{{/* Takes a list of the context and an object's own labels, which win because selectors need them. */}}
{{- define "watchtower.labels" -}}
{{ merge dict (last . | default dict) ((first .).Values.commonLabels | default dict) | toJson }}
{{- end }}

{{/* Takes a list of the context and the name of an object in the release's namespace. */}}
{{- define "watchtower.metadata" -}}
name: {{ last . }}
namespace: {{ quote (first .).Release.Namespace }}
{{- with (first .).Values.commonLabels }}
labels: {{ toJson . }}
{{- end }}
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
{{- if has (.Values.service).type (list "NodePort" "LoadBalancer") }}{{ $_ := set $http "anonymous_read" false }}{{ end }}
{{- if (.Values.discovery).enabled }}{{ $_ := set $http "ping_key" "${PING_KEY}" }}{{ end }}
{{- $http = mergeOverwrite $http (deepCopy .Values.http) (dict "listen" "[::]:8080") }}
{{- if and .Values.serviceMonitor.enabled (ne (toString $http.anonymous_read) "true") }}
{{- $token := dict "scope" "read" "token" "${METRICS_TOKEN}" }}
{{- $http = mergeOverwrite $http (dict "tokens" (dict "service-monitor" $token)) }}
{{- end }}
{{- toYaml $http }}
{{- end }}

{{/*
Takes a list of the context and the name of a new way in. That works at once, but the new file takes minutes to reach
all peers, and a revision overrides it.
*/}}
{{- define "watchtower.checkClosed" -}}
{{- $root := first . }}
{{- $file := lookup "v1" "ConfigMap" $root.Release.Namespace (include "watchtower.name" $root) | dig "data" "watchtower.yaml" "" }}
{{- $open := "(?m)^ *anonymous_read: \"?true" }}
{{- if and (regexMatch $open $file) (not (regexMatch $open (include "watchtower.http" $root))) }}
  {{- fail (printf "anyone could read the pages through the %s; first remove `http.anonymous_read` in an upgrade of its own and, if `watchtower config history` shows a revision in force, in a new revision" (last .)) }}
{{- end }}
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

{{/*
Takes a list of the defaults and the user's mapping, whose keys replace them. A null removes a key.
The defaults are not in values.yaml, because `helm upgrade --reuse-values` ignores what that file has gained.
*/}}
{{- define "watchtower.overridden" -}}
{{- $result := first . }}
{{- range $key, $value := last . }}
{{- $_ := set $result $key $value }}
{{- if kindIs "invalid" $value }}{{ $_ := unset $result $key }}{{ end }}
{{- end }}
{{- toYaml $result }}
{{- end }}

{{/* Takes a list of the context and further defaults. */}}
{{- define "watchtower.podSecurityWith" -}}
{{- $values := (first .).Values }}
{{- $defaults := merge (dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault")) (last .) }}
{{- $defaults = merge $defaults (dict "runAsUser" 10001 "runAsGroup" 10001) }}
{{- if $values.assignedUserIds }}{{ $defaults = omit $defaults "runAsUser" "runAsGroup" "fsGroup" }}{{ end }}
{{- include "watchtower.overridden" (list $defaults $values.podSecurityContext) }}
{{- end }}

{{- define "watchtower.podSecurity" -}}
{{ include "watchtower.podSecurityWith" (list . dict) }}
{{- end }}

{{- define "watchtower.peerSecurity" -}}
{{- /* icmp:// services need the peer's group in this range, which holds only within the pod. */}}
{{- $group := (include "watchtower.podSecurity" . | fromYaml).runAsGroup }}
{{- $group = dig "runAsGroup" $group (.Values.securityContext | default dict) }}
{{- $range := empty $group | ternary "0 2147483647" (printf "%d %d" (int $group) (int $group)) }}
{{- $sysctls := list (dict "name" "net.ipv4.ping_group_range" "value" $range) }}
{{- /* Without OnRootMismatch, each start would open the peer's files to the group. */}}
{{- $defaults := dict "fsGroup" 10001 "fsGroupChangePolicy" "OnRootMismatch" "sysctls" $sysctls }}
{{- include "watchtower.podSecurityWith" (list . $defaults) }}
{{- end }}

{{- define "watchtower.containerDefaults" -}}
{{- $hint := "set image.repository and image.tag to the image that you have built" -}}
image: {{ print (required $hint .Values.image.repository) ":" (required $hint .Values.image.tag) | quote }}
{{- with .Values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
{{- $defaults := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
securityContext:
  {{- include "watchtower.overridden" (list $defaults .Values.securityContext) | nindent 2 }}
{{- end }}
