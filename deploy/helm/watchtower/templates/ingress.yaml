{{- if .Values.ingress.enabled }}
{{- $host := required "set ingress.host" .Values.ingress.host }}
{{- /* The Ingress works at once. The new file takes minutes to reach all peers, and a revision overrides it. */}}
{{- $name := include "watchtower.name" . }}
{{- $file := lookup "v1" "ConfigMap" .Release.Namespace $name | dig "data" "watchtower.yaml" "" }}
{{- $closed := "(?m)^ *anonymous_read: \"?false" }}
{{- if and $file (not (regexMatch $closed $file)) (regexMatch $closed (include "watchtower.http" .)) }}
  {{- if not (lookup "networking.k8s.io/v1" "Ingress" .Release.Namespace $name) }}
    {{- fail "anyone could read the pages through the Ingress; first set `http.anonymous_read: false` in an upgrade of its own and, if `watchtower config history` shows a revision in force, in a new revision" }}
  {{- end }}
{{- end -}}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "watchtower.name" . }}
  namespace: {{ quote .Release.Namespace }}
  annotations: {{ toJson .Values.ingress.annotations }}
spec:
  {{- with .Values.ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with .Values.ingress.tlsSecret }}
  tls:
    - {hosts: [{{ quote $host }}], secretName: {{ quote . }}}
  {{- end }}
  rules:
    - host: {{ quote $host }}
      http:
        paths:
          - path: {{ include "watchtower.basePath" . | default "/" | quote }}
            pathType: Prefix
            backend:
              service: {name: {{ include "watchtower.name" . }}, port: {name: http}}
{{- end }}
