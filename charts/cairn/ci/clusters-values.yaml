# Three zones on SeaweedFS and PostgreSQL that the chart runs.
image:
  repository: registry.example/cairn
  pullSecrets: [{name: registry}]
mode: clusters
s3:
  endpoint: https://s3.example
  domains: [s3.example]
  websiteDomain: web.example
  defaultObjectOwnership: object-writer
  trustedProxies: [10.42.0.0/16]
  proxyProtocol: {from: [10.0.9.0/28], serviceType: LoadBalancer}
clusters:
  masterKeySecret: cairn-master-key
  zones:
    - {name: geneva, topologyZone: europe-1a}
    - {name: gland, topologyZone: europe-1b, replication: "001"}
    - {name: lucerne, topologyZone: europe-1c}
  backup:
    destination: s3://backups/store
    endpoint: https://offsite.example
    region: europe-2
    credentialsSecret: backup-key
    caSecret: backup-ca
  seaweedfs:
    volumeServers: 2
    storageClass: local
    nodeSelector: {example.com/disks: "many"}
    tolerations: [{key: storage, operator: Exists}]
    priorityClassName: system-cluster-critical
  cloudNativePG:
    storageClass: local
    backup:
      method: barmanObjectStore  # of an older store; routes-values.yaml has the plugin
      destination: s3://backups/cairn
      endpoint: https://backups.example
      region: europe-2
      credentialsSecret: cairn-backup
      caSecret: backup-ca
      encryption: AES256
    spec:
      backup: {volumeSnapshot: {className: snapshots}}
gateway:
  environment: {CAIRN_MAX_CONNECTIONS: 2000000}
  podAnnotations: {example.com/team: storage}
  nodeSelector: {example.com/role: storage}
  tolerations: [{key: storage, operator: Exists}]
  priorityClassName: system-cluster-critical
workloadIdentity:
  issuer: https://kubernetes.default.svc.cluster.local
console:
  ingress: {enabled: true, host: console.example, tlsSecret: console-tls}
  sso:
    issuer: https://login.example
    clientID: cairn
    clientSecret: cairn-sso
    roles: ["store-admin * groups storage"]
ingress:
  enabled: true
  className: nginx
  hosts: [s3.example, "*.s3.example"]
  tlsSecret: s3-tls
  websiteTlsSecret: web-tls
  annotations: {nginx.ingress.kubernetes.io/proxy-read-timeout: "900"}
metrics:
  serviceMonitor: {enabled: true, labels: {release: prometheus}}
  prometheusRule: {enabled: true, labels: {release: prometheus}}
  dashboard: {enabled: true}
networkPolicy:
  adminFrom: [{ipBlock: {cidr: 10.1.0.0/16}}]
  metricsFrom: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
