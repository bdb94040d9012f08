apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: {{ include "watchtower.name" . }}, namespace: {{ quote .Release.Namespace }}}
spec:
  # Also with more peers, because a service may be probed by only three of them.
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "watchtower.selector" . }}
