# The Gateway API instead of an Ingress, and the catalog's backup through the Barman Cloud plugin.
image:
  repository: registry.example/cairn
mode: clusters
s3:
  domains: [s3.example]
  websiteDomain: web.example
  trustedProxies: [10.42.0.0/16]
clusters:
  masterKeySecret: cairn-master-key
  zones: [{name: geneva}, {name: gland}, {name: lucerne}]
  cloudNativePG:
    backup:
      method: plugin
      destination: s3://backups/cairn
      endpoint: https://backups.example
      region: europe-2
      credentialsSecret: cairn-backup
      caSecret: backup-ca
      encryption: AES256
    spec:
      backup: {barmanObjectStore: {wal: {maxParallel: 8}}}
httpRoute:
  enabled: true
  parentRefs: [{name: public, namespace: gateways}]
  hosts: [s3.example, "*.s3.example"]
console:
  httpRoute: {enabled: true, host: console.example}
  sso:
    issuer: https://login.example
    clientID: cairn
    roles: ["store-admin * groups storage"]
