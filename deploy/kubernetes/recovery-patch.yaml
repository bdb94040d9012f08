# Turns a peer's pod into an idle copy with the same volume, user and secrets: docs/operations/kubernetes.md.
# `kubectl debug --copy-to` would replace the container's security context.
metadata:
  name: recovery
  resourceVersion: null
  ownerReferences: null
  # A network plugin may have noted the address of the original there.
  annotations: null
  # No Service may select the copy.
  labels: {app.kubernetes.io/name: recovery, apps.kubernetes.io/pod-index: null}
spec:
  nodeName: null
  ephemeralContainers: null
  containers:
    - name: watchtower
      command: [sleep, infinity]
      startupProbe: null
      livenessProbe: null
      readinessProbe: null
