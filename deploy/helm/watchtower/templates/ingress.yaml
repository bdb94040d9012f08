{{- if .Values.ingress.enabled }}
{{- $host := required "set ingress.host" .Values.ingress.host -}}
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
