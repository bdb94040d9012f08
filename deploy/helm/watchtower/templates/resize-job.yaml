{{- define "watchtower.resizeSpec" -}}
{{- $name := include "watchtower.name" . -}}
activeDeadlineSeconds: 3600
template:
  metadata:
    labels: {{ include "watchtower.labels" (list . (dict "app.kubernetes.io/name" (print $name "-resize"))) }}
  spec:
    restartPolicy: Never
    {{- include "watchtower.podDefaults" . | nindent 4 }}
    # The Job for an earlier number of peers must not work against this one.
    terminationGracePeriodSeconds: 1
    securityContext:
      {{- include "watchtower.podSecurity" . | nindent 6 }}
    containers:
      - name: resize
        {{- include "watchtower.containerDefaults" . | nindent 8 }}
        command: [python, -c, {{ .Files.Get "files/resize.py" | quote }}]
        args:
          {{- range until (int .Values.peers) }}
          - {{ print $name "-" . "=" (include "watchtower.peerUrl" (list $ .)) | quote }}
          {{- end }}
        env:
          - name: WATCHTOWER_TOKEN
            valueFrom:
              secretKeyRef: {name: {{ quote .Values.existingSecret }}, key: ADMIN_TOKEN}
        resources:
          requests: {cpu: 50m, memory: 128Mi}
          limits: {memory: 256Mi}
{{- end }}

{{- /* A Job is immutable, so its name changes with its content. */}}
{{- define "watchtower.resizeJob" -}}
{{ include "watchtower.name" . }}-resize-{{ include "watchtower.resizeSpec" . | sha256sum | trunc 8 }}
{{- end }}

{{- /* This is not a hook: with --wait, hooks run when the pods are ready, and new peers never would be. */}}
{{- if .Values.resizeJob -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "watchtower.resizeJob" . }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{ include "watchtower.labels" (list . (dict "app.kubernetes.io/name" (print (include "watchtower.name" .) "-resize"))) }}
spec:
  {{- include "watchtower.resizeSpec" . | nindent 2 }}
{{- end }}
