# The values from which watchtower.yaml is generated.
image: {repository: registry.example.com/watchtower, tag: VERSION}
peerServiceName: peers
onePeerPerZone: true
resizeJob: false
