# With these values, the chart takes over a cluster that was started from the plain manifest klamm.yaml, and keeps its
# volumes. They also keep it open to every pod, so turn on tls and auth next, as docs/operate/kubernetes.md describes.
# Do not use them for a new cluster.
legacySelectors: true
clusterId: klamm
listenerName: PLAINTEXT
existingSecret: klamm-nodes
tls: {enabled: false}
auth: {enabled: false}
registry: {enabled: false}
console: {enabled: false}
guard: {enabled: false}
