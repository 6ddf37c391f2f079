# The clustered mode on a single node. For trials only: losing the node loses all three zones.
image:
  repository: registry.example/cairn
mode: clusters
clusters:
  masterKeySecret: cairn-master-key
  zones: [{name: geneva}, {name: gland}, {name: lucerne}]
  antiAffinity: preferred
  seaweedfs:
    size: 10Gi
    volumeSizeLimitMB: 500
    resources:
      requests: {cpu: 10m, memory: 128Mi}
  cloudNativePG:
    size: 5Gi
    resources:
      requests: {cpu: 50m, memory: 256Mi}
gateway:
  replicas: 1
  resources:
    requests: {cpu: 50m, memory: 256Mi}
