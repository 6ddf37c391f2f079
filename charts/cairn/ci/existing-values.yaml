# Existing SeaweedFS clusters and PostgreSQL, your own certificates and keys, and an operator limited to two namespaces.
image:
  repository: registry.example/cairn
  tag: latest
mode: clusters
s3:
  tlsSecret: s3-tls
  caSecret: s3-ca
clusters:
  masterKeySecret: cairn-master-key
  zones:
    - {name: geneva, masters: ["10.0.1.1:9333", "10.0.1.2:9333", "10.0.1.3:9333"]}
    - {name: gland, masters: ["10.0.2.1:9333"]}
    - {name: lucerne, masters: ["10.0.3.1:9333"]}
  postgresql:
    connection: host=10.0.1.4,10.0.2.4,10.0.3.4 user=cairn dbname=cairn target_session_attrs=read-write
    passwordSecret: catalog-password
    caSecret: catalog-ca
    patroni: {etcd: ["http://10.0.1.5:2379"], scope: cairn, namespace: /service/}
    watchdog: true
gateway:
  rootCredentialsSecret: cairn-root
admin:
  tokenSecret: cairn-admin-tokens
  tlsSecret: cairn-admin-certificate
operator:
  watchNamespaces: [shop, billing]
  apiGroup: storage.example.com
networkPolicy: {enabled: false}
