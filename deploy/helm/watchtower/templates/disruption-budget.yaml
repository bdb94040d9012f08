apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "watchtower.metadata" (list . (include "watchtower.name" .)) | nindent 2 }}
spec:
  # Also with more peers, because a service may be probed by only three of them.
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "watchtower.selector" . }}
