{{- /*
A revision overrides the ConfigMap. Synced services are part of one, so with discovery new values become a revision too.
Without it, an upgrade only fails if a revision overrides its changes.
*/}}
{{- $applies := (.Values.discovery).enabled }}
{{- if or $applies .Release.IsUpgrade }}
{{- $name := include "watchtower.name" . }}
{{- /* Volumes outlast `helm uninstall`, and so does their revision. */}}
{{- $hasVolumes := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (print "data-" $name "-0") }}
{{- $rollout := mul .Values.peers (add .Values.readyAfterSeconds 20) -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "watchtower.metadata" (list . (print $name "-apply")) | nindent 2 }}
  annotations:
    helm.sh/hook: {{ if and $applies $hasVolumes }}post-install,{{ end }}post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: {{ add $rollout 600 }}
  template:
    metadata:
      labels: {{ include "watchtower.labels" (list . (dict "app.kubernetes.io/name" (print $name "-apply"))) }}
    spec:
      restartPolicy: Never
      {{- include "watchtower.podDefaults" . | nindent 6 }}
      # The Job for earlier values must not work against this one.
      terminationGracePeriodSeconds: 1
      securityContext:
        {{- include "watchtower.podSecurity" . | nindent 8 }}
      containers:
        - name: apply
          {{- include "watchtower.containerDefaults" . | nindent 10 }}
          {{- if $applies }}
          command: [python, -c, {{ .Files.Get "files/apply.py" | quote }}]
          args: [{{ dict "checksum" (include "watchtower.valuesChecksum" .) "rollout_s" $rollout "overwrite" .Values.discovery.overwrite | toJson | quote }}]
          {{- else }}
          command: [python, -c, {{ .Files.Get "files/overridden.py" | quote }}]
          {{- end }}
          env:
            {{- include "watchtower.adminEnv" . | nindent 12 }}
            - {name: WATCHTOWER_CONFIG, value: /etc/watchtower/watchtower.yaml}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          resources: {{ (.Values.discovery).resources | default dict | toJson }}
          volumeMounts:
            - {name: config, mountPath: /etc/watchtower, readOnly: true}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
{{- end }}
