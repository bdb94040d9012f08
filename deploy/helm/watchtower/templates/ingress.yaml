{{- if .Values.ingress.enabled }}
{{- $host := required "set ingress.host" .Values.ingress.host }}
{{- if not (lookup "networking.k8s.io/v1" "Ingress" .Release.Namespace (include "watchtower.name" .)) }}
  {{- include "watchtower.checkClosed" (list . "Ingress") }}
{{- end -}}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  {{- include "watchtower.metadata" (list . (include "watchtower.name" .)) | nindent 2 }}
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
