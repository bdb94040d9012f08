apiVersion: v1
kind: Service
metadata:
  name: {{ include "watchtower.peerService" . }}
  namespace: {{ quote .Release.Namespace }}
  labels: {app.kubernetes.io/name: {{ include "watchtower.name" . }}, app.kubernetes.io/component: peers}
spec:
  clusterIP: None
  # No peer is ready before it has found the others.
  publishNotReadyAddresses: true
  selector: {{ include "watchtower.selector" . }}
  ports:
    - {name: raft, port: 7700}
    - {name: http, port: 8080}
---
apiVersion: v1
kind: Service
metadata: {name: {{ include "watchtower.name" . }}, namespace: {{ quote .Release.Namespace }}}
spec:
  selector: {{ include "watchtower.selector" . }}
  sessionAffinity: ClientIP
  ports:
    - {name: http, port: 8080}
