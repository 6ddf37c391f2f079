# What can be said of an installation. values.schema.json refuses what is not here.

image:
  # No image is published yet: docs/getting-started/kubernetes.md says how to build one. Say here where it is.
  repository: ""
  # The chart's appVersion where it is empty.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# "directories": one gateway that keeps its three zones on three volumes.
# "clusters": gateways in three zones, on a SeaweedFS cluster in each and on PostgreSQL.
mode: directories

s3:
  # Where clients reach S3, as it will stand in their Secrets, such as https://s3.example. The Service in the cluster where it is empty.
  endpoint: ""
  region: us-east-1
  # Domains whose subdomains are buckets.
  domains: []
  # A Secret of the type kubernetes.io/tls: gateways serve HTTPS themselves. Not needed behind an Ingress that does.
  tlsSecret: ""
  # A Secret with ca.crt, the authority of that certificate, where it is none that machines trust.
  authoritySecret: ""
  service:
    type: ClusterIP
    annotations: {}

# With mode: directories. Names and their order are part of the store: they never change.
directories:
  zones:
    - name: geneva
      size: 100Gi
      storageClass: ""
    - name: gland
      size: 100Gi
      storageClass: ""
    - name: lucerne
      size: 100Gi
      storageClass: ""

# With mode: clusters.
clusters:
  # A Secret with master-key, 32 random bytes as 64 hexadecimal digits. It seals the keys in the catalog; keep a copy where the database's backups are not.
  masterKeySecret: ""
  # Three, always in the same order.
  zones: []
  # - name: geneva
  #   # The nodes' label topology.kubernetes.io/zone; any node where it is empty.
  #   topologyZone: europe-1a
  #   # The masters of a SeaweedFS cluster that is there, HOST:PORT. Where there are none, this chart runs one.
  #   masters: []
  #   # Copies within the zone, as SeaweedFS writes them.
  #   replication: ""
  # SeaweedFS, where the chart runs it.
  seaweedfs:
    image: chrislusf/seaweedfs:4.48
    # In each zone. Never fewer than there were.
    volumeServers: 1
    size: 1Ti
    storageClass: ""
    volumeSizeLimitMB: 30000
    resources:
      requests: {cpu: 100m, memory: 512Mi}
    nodeSelector: {}
    tolerations: []
    priorityClassName: ""
  postgresql:
    # A PostgreSQL that is there: "host=… user=cairn dbname=cairn". Where it is empty, this chart makes a Cluster of CloudNativePG, whose operator has to be there.
    connection: ""
    # A Secret with password, and one with ca.crt.
    passwordSecret: ""
    authoritySecret: ""
    # The etcd of its Patroni.
    patroni:
      etcd: []
      scope: ""
      namespace: ""
    # Your word that a primary without its manager stops by itself.
    watchdog: false
  cloudNativePG:
    instances: 3
    size: 20Gi
    storageClass: ""
    resources:
      requests: {cpu: 500m, memory: 1Gi}
    # Anything else of a Cluster's spec, such as its backups: docs/getting-started/three-datacentres.md says why there must be some.
    spec: {}

gateway:
  # In each zone; with mode: directories there is one.
  replicas: 2
  # A Secret with accessKeyID and secretAccessKey: the root key. Where it is not given, the chart makes one. With mode: clusters only what is there at the very first start counts; later there is
  # `cairn admin key create --root`.
  rootCredentialsSecret: ""
  # "[::]" where pods have IPv6 addresses alone.
  listenAddress: 0.0.0.0
  # Any setting of docs/reference/configuration.md by its variable, such as CAIRN_MAX_CONNECTIONS: "20000".
  environment: {}
  resources:
    requests: {cpu: 500m, memory: 1Gi}
    limits: {memory: 4Gi}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

# The administration API, by which the operator works. Where nothing is given, the chart makes a token and a certificate. An installation by Argo CD or Flux makes new ones each
# time: give it Secrets there.
admin:
  # A Secret with tokens, lines as docs/operations/administration.md has them.
  tokenSecret: ""
  # A Secret of the type kubernetes.io/tls, with ca.crt, for the names of the Service *-admin.
  tlsSecret: ""

operator:
  enabled: true
  replicas: 2
  # The name of this Kubernetes cluster among those that the gateways serve; the UID of kube-system where it is empty. It never changes: with another one, every Bucket gets a new and empty bucket.
  clusterName: ""
  # The name of this store, where Buckets ask for one by spec.storagePool.
  storagePool: ""
  # The namespaces whose buckets it sees to; all where none is named. They have to be there. It then reaches the Secrets of these alone.
  watchNamespaces: []
  # Another API group for the resource, where apps.cozystack.io is served by another program.
  apiGroup: apps.cozystack.io
  # How long a key lives on that was replaced on demand.
  credentialsOverlapSeconds: 86400
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 256Mi}
  nodeSelector: {}
  tolerations: []

# The definition of the resource stays when the chart is uninstalled, and with it all buckets.
definition:
  install: true

ingress:
  enabled: false
  className: ""
  # Hosts by which clients reach S3, such as s3.example and *.s3.example.
  hosts: []
  # A Secret of the type kubernetes.io/tls for them.
  tlsSecret: ""
  # Beside those that let large bodies through as they come.
  annotations: {}

metrics:
  enabled: true
  # For the Prometheus operator.
  serviceMonitor:
    enabled: false
    interval: 30s
    labels: {}

# Only gateways and operators reach what is theirs, in clusters whose network keeps to such policies. In others every pod reaches SeaweedFS, which asks nobody who they are.
networkPolicy:
  enabled: true
  # Who else may use the administration API, and who may read metrics: peers as a NetworkPolicy has them. Metrics are for everybody in the cluster where nobody is named.
  adminFrom: []
  metricsFrom: []
