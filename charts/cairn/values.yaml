# docs/reference/helm-values.md describes the same values. values.schema.json refuses unknown ones.

# The Cairn image, used by the gateways and the operator.
image:
  # Required. No image is published: build one with `cargo xtask image`.
  repository: ""
  # Replaces the registry of every image, such as `mirror.example/proxy`. It changes neither an existing Cluster's image
  # nor `clusters.cloudNativePG.spec.imageName`.
  registry: ""
  # Defaults to the chart's appVersion. Append `@sha256:DIGEST` to pin the image.
  tag: ""
  # `Always`, `IfNotPresent` or `Never`.
  pullPolicy: IfNotPresent
  # Image pull Secrets of every pod, as a list of `{name: NAME}`.
  pullSecrets: []

# The Job that creates the SQL functions, with `kubectl exec`.
kubectl:
  # Image with `kubectl` on its path.
  image: registry.k8s.io/kubectl:v1.34.3
  # Merged over requests of 10m CPU and 64Mi, and limits of 250m and 128Mi.
  resources: {}

# Labels of every resource and pod, except the StatefulSets' volume claims.
commonLabels: {}
# Annotations of every resource that the chart renders. Pods have `podAnnotations`.
commonAnnotations: {}
# Whether the pods leave their user and group IDs to OpenShift, instead of using 65532. `auto` is true if the cluster
# serves `security.openshift.io/v1`, unless the release's StatefulSets already run as 65532.
openShift: auto

# The next nine values apply to every pod. The sections `gateway`, `operator`, `cosi`, `clusters.seaweedfs`,
# `clusters.cloudNativePG` and `clusters.cloudNativePG.backup` accept them too, as in `gateway.nodeSelector`. A
# section's map is merged over the top-level one, and its list or string replaces it unless it is empty.

# Labels of the pods.
podLabels: {}
# Annotations of the pods.
podAnnotations: {}
# Merged over the pods' security context. PostgreSQL takes user and group IDs only from its own section.
podSecurityContext: {}
# Merged over the containers' security context, with the same exception.
securityContext: {}
# Node selector. A zone's `topologyZone` takes precedence.
nodeSelector: {}
# Tolerations.
tolerations: []
# Added to the chart's rules, which keep the zones on different nodes.
affinity: {}
# Replaces the chart's constraints, except the one that keeps the operator's replicas in different datacentres.
topologySpreadConstraints: []
# PriorityClass.
priorityClassName: ""

# Deployment mode. `directories` (embedded) runs one gateway on three volumes. `clusters` (clustered) runs gateways in
# three zones on SeaweedFS and PostgreSQL. It cannot change after installation.
mode: directories

# The S3 endpoint.
s3:
  # URL that is written into bucket Secrets, such as `https://s3.example`. Defaults to the in-cluster Service.
  endpoint: ""
  # Region that clients sign requests for.
  region: us-east-1
  # Base domains for virtual-hosted-style requests.
  domains: []
  # Base domain of static websites, such as `web.example`. It must differ from the S3 domains. The HTTPRoute and the
  # Ingress get the host `*.DOMAIN`.
  websiteDomain: ""
  # Object Ownership of new buckets: `bucket-owner-enforced`, `bucket-owner-preferred` or `object-writer`. The last two
  # enable ACLs, so that every read-write key can make objects public.
  defaultObjectOwnership: bucket-owner-enforced
  # Addresses or networks (CIDR) of the Gateway or Ingress controller. Bucket policies then see the client's address and
  # its use of TLS, from X-Forwarded-For and X-Forwarded-Proto. Any pod in these networks can claim any address.
  trustedProxies: []
  proxyProtocol:
    # Addresses or networks (CIDR) of TCP load balancers that send the PROXY protocol. If set, a second Service serves
    # S3 to them, and bucket policies see the client's address. Anything in these networks can claim any address.
    from: []
    # Type of that Service: `ClusterIP`, `LoadBalancer` or `NodePort`.
    serviceType: ClusterIP
    # Annotations of that Service, such as the one that makes your provider send the header.
    annotations: {}
    # Defaults to `Local`, which keeps the load balancer's address. With `Cluster`, `from` must list the nodes, so
    # anything that reaches a node can claim any address.
    externalTrafficPolicy: ""
    # `s3.proxyProtocol` also accepts these values of `s3.service` for its own Service: `labels`, `port`, `nodePort`,
    # `loadBalancerClass`, `loadBalancerIP`, `loadBalancerSourceRanges` and `ipFamilyPolicy`.
  # TLS Secret with which the gateways serve HTTPS. Not needed behind an Ingress that terminates TLS.
  tlsSecret: ""
  # Secret with `ca.crt`, if a private CA signed the S3 certificate. The operator copies it into bucket Secrets.
  caSecret: ""
  service:
    # Type of the S3 Service: `ClusterIP`, `LoadBalancer` or `NodePort`.
    type: ClusterIP
    # Whether the Service sends clients to the gateways of their own zone while one is ready, with `mode: clusters`.
    # Clients then hold no connection to a zone that is lost. It needs Kubernetes 1.31, and zones placed in datacentres.
    preferSameZone: true
    # Annotations of the S3 Service.
    annotations: {}
    # Labels of the Service.
    labels: {}
    # Port of the Service. Defaults to 80, or to 443 with `s3.tlsSecret`.
    port: 0
    # Port on the nodes. By default, Kubernetes chooses one.
    nodePort: 0
    # `Cluster`, or `Local`, which keeps the client's address.
    externalTrafficPolicy: ""
    # Load balancer implementation. It cannot change later.
    loadBalancerClass: ""
    # Address of the load balancer, if the provider reads this field.
    loadBalancerIP: ""
    # Networks (CIDR) that the load balancer admits. Defaults to all.
    loadBalancerSourceRanges: []
    # `SingleStack`, `PreferDualStack` or `RequireDualStack`. IPv6 needs `[::]` as `gateway.listenAddress`.
    ipFamilyPolicy: ""

# Settings for `mode: directories`.
directories:
  # Secret with `master-key`, for a key that Vault wraps. If empty, the store keeps its key as shares on the zones' volumes.
  masterKeySecret: ""
  # Exactly three zones, each on its own volume. Their names and order cannot change.
  zones:
    - {name: geneva, size: 100Gi, storageClass: ""}
    - {name: gland, size: 100Gi, storageClass: ""}
    - {name: lucerne, size: 100Gi, storageClass: ""}
  # Scheduled backup of the store to a fourth volume (docs/operations/backup-and-restore.md#on-kubernetes).
  backup:
    # Whether to mount the backup's volume and to back up on a schedule. A change restarts the gateway.
    enabled: false
    # When backups start, as a cron schedule of five fields in UTC. An alert fires if the last backup is over two days
    # old.
    schedule: "0 2 * * *"
    # Size of the backup's volume. Twice a zone's size leaves room for the backup of a restored store.
    size: 200Gi
    # StorageClass of the backup's volume. Choose storage that does not fail together with the zones. Defaults to the
    # cluster's default.
    storageClass: ""
    # PersistentVolumeClaim to use instead of creating one.
    existingClaim: ""
  # Builds the store from a backup before the gateway starts. Keep these values after the restore.
  restore:
    # Directory of the backup on its volume: `store`, or the `to` of the restore that created the backed-up store.
    from: ""
    # New directory for the restored store on the zones' volumes, and for its backups, such as `restored-1`. Keep the
    # values of the restore set afterwards.
    to: ""
    # Secret whose `master-key` holds the exported master key. Defaults to `directories.masterKeySecret`.
    masterKeySecret: ""
    # Restores the rest of a backup that has damaged files.
    skipDamaged: false

# Settings for `mode: clusters`.
clusters:
  # Required. Secret with `master-key`: 64 hexadecimal digits that protect the access keys and the encrypted objects.
  # Back it up separately from the database.
  masterKeySecret: ""
  # Exactly three zones. Their names and order cannot change.
  zones: [{name: geneva}, {name: gland}, {name: lucerne}]
  # - name: geneva
  #   # Runs the zone's pods on nodes with this `topology.kubernetes.io/zone` label. By default, each zone gets a
  #   # label that no other has.
  #   topologyZone: europe-1a
  #   # `HOST:PORT` of the masters of an existing SeaweedFS cluster. If empty, the chart runs a cluster.
  #   masters: []
  #   # SeaweedFS replication within the zone. A cluster that the chart runs supports `00N`, with more than N volume
  #   # servers.
  #   replication: ""
  # Datacentres, or values of the nodes' label `topology.kubernetes.io/zone`, that the store has. With fewer than 3,
  # the zones and the PostgreSQL instances need only different nodes, and losing a datacentre can lose data.
  datacentres: 3
  # `required` keeps the zones' SeaweedFS pods, and the PostgreSQL instances, on different nodes. `preferred` lets them
  # share a node or a datacentre, and is only for trials.
  antiAffinity: required
  # Whether to set the sysctl `net.ipv4.tcp_slow_start_after_idle=0` in the pods of the gateways and of SeaweedFS. The
  # pods fail unless every kubelet and the namespace allow it. `auto` means false.
  keepTcpWindows: false
  # Scheduled backup of the whole store to an S3 bucket (docs/operations/backup-and-restore.md#on-kubernetes).
  backup:
    # Bucket and prefix of the backup, such as `s3://backups/store`. The bucket must exist, and the prefix must be new.
    # If empty, the chart schedules no backup.
    destination: ""
    # URL of the S3 service that has the bucket. Required with `destination` or `clusters.restore.from`. For
    # virtual-hosted-style requests, write `https://*.HOST`.
    endpoint: ""
    # Region of the bucket, if the service needs one other than `us-east-1`.
    region: ""
    # Secret with `accessKeyID` and `secretAccessKey`. Required with `endpoint`. A new key needs no restart.
    credentialsSecret: ""
    # Secret with `ca.crt`, if a private CA signed the service's certificate.
    caSecret: ""
    # When backups start, as a cron schedule of five fields in UTC. An alert fires if the last backup is over two days
    # old.
    schedule: "0 2 * * *"
  # Builds a new release's store from a backup, which it reads with the endpoint and the Secrets of `clusters.backup`.
  restore:
    # Bucket and prefix of the backup to restore. It must differ from `clusters.backup.destination`, and has no effect
    # once the catalog holds a store.
    from: ""
    # Generation to restore, as `cairn backup list` numbers it. Defaults to the newest.
    generation: 0
  # The SeaweedFS clusters that the chart runs.
  seaweedfs:
    # SeaweedFS image. The start script and the probes need the BusyBox tools and curl of the official image. Use
    # 4.22 or later, because an older server does not reload renewed certificates.
    image: docker.io/chrislusf/seaweedfs:4.48
    # Volume servers per zone. It can never be lowered.
    volumeServers: 1
    # Disk size of each volume server. One volume's size stays free for vacuum, so use at least 10 times
    # `volumeSizeLimitMB`.
    size: 1Ti
    # StorageClass of the SeaweedFS disks.
    storageClass: ""
    # Size of a SeaweedFS volume in MiB. At most 30720, unless the image is tagged `large_disk`.
    volumeSizeLimitMB: 30000
    resources:
      requests: {cpu: 100m, memory: 512Mi}
  # How the gateways reach the catalog database.
  postgresql:
    # Connection string of an existing PostgreSQL, such as `host=db user=cairn dbname=cairn`. If empty, the chart
    # creates a CloudNativePG Cluster.
    connection: ""
    # `gated` needs the promotion gate on the existing PostgreSQL, and `patroni.etcd`. `external` declares that someone
    # else is responsible for its failover, which can then lose acknowledged writes.
    failover: gated
    # Secret with `password` for the existing PostgreSQL.
    passwordSecret: ""
    # Secret with `ca.crt`, the CA certificate that verifies the existing PostgreSQL.
    caSecret: ""
    # How long requests wait for a primary during a failover, from `10s` to `10m`. Defaults to `2m` with CloudNativePG
    # and to the gateway's `45s` otherwise. The shutdown timeout, termination grace period, startup probe and Ingress
    # timeouts follow it.
    primaryWait: ""
    patroni:
      # etcd endpoints of the Patroni cluster that manages the existing PostgreSQL.
      etcd: []
      # Patroni's `scope` setting.
      scope: ""
      # Patroni's `namespace` setting, a key prefix in etcd.
      namespace: ""
      # Whether the gateways replace a lost primary before Patroni's lock expires. They need write access to etcd, and
      # no other application may use the PostgreSQL cluster (docs/how-to/manual-setup.md#shorten-the-failover).
      earlyFailover: false
    # Set to true only if the existing PostgreSQL primary is guaranteed to stop when its cluster manager fails.
    watchdog: false
  # The catalog database that the chart creates. It needs CloudNativePG 1.31 or later, whose operator must have
  # replicas in at least two zones.
  cloudNativePG:
    # Name of the Cluster. Defaults to the release's resource name plus `-catalog`. Change it only to restore a backup.
    name: ""
    # PostgreSQL instances. The promotion gate needs exactly 3.
    instances: 3
    # Volume size of each instance. `max_slot_wal_keep_size` is set to a quarter of it, or to half of
    # `spec.walStorage.size`. A new Cluster gets a tenth of the WAL's volume as `max_wal_size`, from 1 to 16 GiB.
    size: 20Gi
    # StorageClass of the PostgreSQL volumes.
    storageClass: ""
    # A new Cluster gets a quarter of the memory request as `shared_buffers`, from 128 MiB to 8 GiB.
    resources:
      requests: {cpu: 500m, memory: 1Gi}
    # Set true once the certificate in `spec.certificates.serverTLSSecret` has the DNS name `NAME-instances`, through
    # which the gateways reach every instance. `false` is refused.
    witness: auto
    # Whether the operator may clone a stuck standby, and rewind one that CloudNativePG has stopped. The operator may
    # then patch pods in the release's namespace, which exposes the master key to it. `auto` is true unless
    # `operator.watchNamespaces` excludes that namespace.
    repairStandbys: auto
    # The catalog always has the promotion gate. `false` is refused.
    promotionGate: true
    # Whether the chart lists the Nodes and CloudNativePG's endpoints. It then chooses a new installation's
    # `topologyZone` values, and checks the zones of the Kubernetes control plane and of CloudNativePG's operator.
    checkControlPlane: true
    # Whether a Job creates Cairn's SQL functions in a catalog that may lack them. The Job's service account may run
    # commands in PostgreSQL's pods.
    installFunctions: true
    # Continuous backup of the catalog to an S3 bucket outside this store (docs/operations/clustered-backup.md#on-kubernetes).
    backup:
      # `plugin` uses the Barman Cloud plugin, which you install first. `barmanObjectStore` uses the support that is
      # built into CloudNativePG up to 1.31. `auto` is `plugin`, unless the store already has the built-in backup. Under
      # Argo CD and `helm template`, write `plugin`. A change restarts PostgreSQL.
      method: auto
      # The plugin's sidecar image, in which the backup reporter runs with `method: plugin`.
      image: ghcr.io/cloudnative-pg/plugin-barman-cloud-sidecar:v0.16.0
      # Merged over the backup reporter's resources: requests of 10m CPU and 96Mi, and a limit of 512Mi.
      resources: {}
      # Bucket and path, such as `s3://backups/cairn`. The bucket must exist. If empty, the chart configures no backup.
      destination: ""
      # URL of the S3 server. Defaults to Amazon S3.
      endpoint: ""
      # Region of the bucket, if the server needs one other than `us-east-1`.
      region: ""
      # Secret with `accessKeyID` and `secretAccessKey`. Required with `destination`.
      credentialsSecret: ""
      # Secret with `ca.crt`, if a private CA signed the server's certificate.
      caSecret: ""
      # When base backups start, as a cron schedule of five fields in UTC.
      schedule: "0 2 * * *"
      # How far back a restore can go, in days (`14d`) or weeks (`4w`).
      retention: 14d
      # Server-side encryption: `AES256` or `aws:kms`. Defaults to the bucket's setting.
      encryption: ""
      # Suffix of each Cluster's directory in `destination`, such as `pg18`. Change it together with PostgreSQL's major
      # version.
      serverNameSuffix: ""
      # Whether standbys look for archived WAL without loading Barman Cloud, which shortens a failover. A change
      # restarts PostgreSQL.
      fastLookups: true
      # Stops backups and discards unarchived WAL, so that an unreachable bucket cannot fill the primary's volume.
      suspend: false
    # Creates the Cluster from the backups in `backup.destination`. It needs a new `name`.
    restore:
      # Name of the Cluster whose backups the new Cluster restores. Keep it after the restore.
      from: ""
      # Time to restore to, such as `2026-05-04T13:30:00Z`. Defaults to the latest state.
      time: ""
      # Base backup to start from, such as `20260504T020000`. Defaults to the last one before `time`.
      backupID: ""
    # Merged over the Cluster's spec. `bootstrap.recovery` replaces the chart's `initdb`.
    # Without `imageName` or `imageCatalogRef`, a new Cluster gets PostgreSQL 18 and an existing one keeps its image.
    spec: {}

# The gateways, which serve S3.
gateway:
  # Gateways per zone. `mode: directories` runs at most one. 0 stops all gateways.
  replicas: 2
  # Secret with the root key in `accessKeyID` and `secretAccessKey`. Generated if empty. A gateway that starts with a
  # new value replaces the root key.
  rootCredentialsSecret: ""
  # Whether a store that this release creates encrypts every new object. Losing the master key then loses the objects.
  # It has no effect on an existing store.
  encryptNewStore: true
  erasureCoding:
    # Storage classes whose large objects take 1.8 times their size, such as [GLACIER]. Each zone needs three volume servers.
    classes: []
    # Allows fewer. The loss of a zone and one more disk then loses these objects.
    acceptSharedDisks: false
  # Address that all pods listen on. Use `[::]` in an IPv6-only cluster.
  listenAddress: 0.0.0.0
  # `CAIRN_*` variables from docs/reference/configuration.md. They override the chart's settings.
  environment: {}
  # A gateway derives its caches and buffers from the memory limit, which should be at least 256Mi.
  resources:
    requests: {cpu: 250m, memory: 1Gi}
    limits: {memory: 4Gi}

# Credentials of the admin API, which the operator uses.
admin:
  # Secret with `tokens`, one `NAME TOKEN` per line. Generated if empty.
  tokenSecret: ""
  # TLS Secret, including `ca.crt`, for the DNS names of the `-admin` Service. Generated if empty.
  tlsSecret: ""

# The operator, which reconciles Bucket resources.
operator:
  # Whether to run the operator. The chart's SeaweedFS needs it, and its catalog needs at least 2 replicas.
  enabled: true
  # Operator pods. One is the leader and the others stand by.
  replicas: 2
  # Name of this Kubernetes cluster in tenant names. Defaults to the UID of `kube-system`. Never change it: every Bucket
  # would get a new, empty bucket.
  clusterName: ""
  # Name that Buckets may give in `spec.storagePool`.
  storagePool: ""
  # Existing namespaces to reconcile. The operator can then access Secrets only in these. Defaults to all namespaces.
  watchNamespaces: []
  # API group of the Bucket resource. Change it if Cozystack already serves the default group.
  apiGroup: apps.cozystack.io
  # How long the old access key stays valid after a rotation.
  credentialsOverlapSeconds: 86400
  # The hooks' Jobs have these too.
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 256Mi}

# The COSI driver, which provisions BucketClaims and BucketAccesses. It uses `operator.clusterName` and
# `operator.apiGroup`, even without the operator.
cosi:
  # Whether to run the driver and create its classes. Install the CRDs and the controller of COSI v0.2.2 first.
  enabled: false
  # Driver pods. The sidecar of one is the leader, and the others stand by.
  replicas: 1
  # Name of the driver, which must be unique in the cluster. Never change it. With the name that Cozystack demands,
  # `TENANT.seaweedfs.objectstorage.k8s.io`, the chart also creates the classes `NAME-lock-noretention` and `NAME-public`.
  driverName: cairn.objectstorage.k8s.io
  # Name of the BucketClass and the BucketAccessClass. The chart also creates `NAME-lock` and `NAME-readonly`.
  className: cairn
  # Cozystack storage pools, each of which gets the same classes as `NAME-POOL`. All of them mean this store.
  pools: []
  # Image of COSI's sidecar.
  sidecarImage: registry.k8s.io/sig-storage/objectstorage-sidecar:v0.2.2
  resources:
    requests: {cpu: 20m, memory: 64Mi}
    limits: {memory: 256Mi}

# Lets pods use a Bucket with a service account token instead of a stored key (`spec.serviceAccounts`).
workloadIdentity:
  # Issuer of the cluster's service account tokens, as `kubectl get --raw /.well-known/openid-configuration` shows it.
  # Empty turns workload identity off.
  issuer: ""
  # Audience that the pods' projected tokens must have. Do not use the API server's audience.
  audience: cairn
  # Public URL of the issuer's signing keys, which is fetched without credentials. If empty, the gateways read the keys
  # from the API server with their own service account.
  jwksURL: ""

# Vault's transit engine, which wraps the keys in `masterKeySecret`.
vault:
  # URL of Vault or OpenBao, such as `https://vault.vault.svc:8200`. Empty turns Vault off.
  address: ""
  # Name of the transit key.
  transitKey: cairn
  # Path at which the transit engine is mounted.
  transitMount: transit
  # Role of Vault's Kubernetes auth method. Bind it to the service account of the gateways. Set this or `tokenSecret`.
  kubernetesRole: ""
  # Path at which the Kubernetes auth method is mounted.
  kubernetesMount: kubernetes
  # Audience of the service account token that Vault gets. It must match the role's.
  audience: vault
  # Secret with a Vault token in `token`.
  tokenSecret: ""
  # Secret with the CA certificate of Vault in `ca.crt`. Defaults to the image's CAs.
  caSecret: ""
  # Vault namespace.
  namespace: ""
  # Accepts an `http://` address. The master key then crosses the network unencrypted.
  allowWithoutTLS: false

# The CustomResourceDefinition of Bucket.
crd:
  # Whether the release manages the CRD. The CRD and all Buckets remain after `helm uninstall`.
  install: true

# The web console.
console:
  # Whether the gateways serve the console. Without a route, only `kubectl port-forward` to port 9002 reaches it.
  enabled: true
  httpRoute:
    # Whether to create a Service and an HTTPRoute for the console. Requires `s3.trustedProxies`.
    enabled: false
    # Gateways that serve the route and terminate TLS. Defaults to `httpRoute.parentRefs`.
    parentRefs: []
    # Host name of the console. It must be outside the S3 and website domains.
    host: ""
    # Annotations of the HTTPRoute.
    annotations: {}
    # Labels of the HTTPRoute.
    labels: {}
    # Filters of the route's rule.
    filters: []
    # Defaults to `httpRoute.requestTimeout`.
    requestTimeout: ""
  ingress:
    # Whether to create a Service and an Ingress for the console. Requires `s3.trustedProxies`.
    enabled: false
    # IngressClass. Defaults to `ingress.className`.
    className: ""
    # Host name of the console. It must be outside the S3 and website domains.
    host: ""
    # TLS Secret for this host. Defaults to the Ingress controller's own certificate.
    tlsSecret: ""
    # Merged over the chart's ingress-nginx annotations.
    annotations: {}
    # Labels of the Ingress.
    labels: {}
  # Single sign-on (docs/how-to/single-sign-on.md). Requires `console.httpRoute` or `console.ingress`.
  sso:
    # URL of the OpenID Connect provider, exactly as in its `iss` claim. Empty disables single sign-on.
    issuer: ""
    # The console's client ID at the provider. Register the redirect URI `https://HOST/sso/callback`.
    clientID: ""
    # Name of a Secret with the key `client-secret`. Empty for a public client.
    clientSecret: ""
    # Scopes to request besides `openid`.
    scopes: [profile, email]
    # Length of a session, up to 8h.
    sessionLength: 1h
    # Name of a Secret whose `ca.crt` verifies the provider, instead of the system's CAs.
    caSecret: ""
    # URL of the provider's key set, if it is on another server than the issuer.
    jwksURL: ""
    # Lines of the roles file, such as `read-write research groups Research Staff`. A change needs no restart.
    roles: []

# An HTTPRoute of the Gateway API for S3.
httpRoute:
  # Whether to create the HTTPRoute. With `s3.tlsSecret`, add a BackendTLSPolicy for its Service.
  enabled: false
  # Gateways that serve the route and terminate TLS, such as `[{name: public, namespace: gateways}]`.
  parentRefs: []
  # Host names that S3 clients use, such as `s3.example` and `*.s3.example`.
  hosts: []
  # Annotations of the HTTPRoute.
  annotations: {}
  # Labels of the HTTPRoute.
  labels: {}
  # Filters of the route's rule.
  filters: []
  # Time limit of a whole request. `0s` disables it. `omit` leaves the field out, for controllers that reject it, such
  # as GKE's.
  requestTimeout: 0s

# An Ingress for S3.
ingress:
  # Whether to create the Ingress.
  enabled: false
  # IngressClass.
  className: ""
  # Host names that S3 clients use, such as `s3.example` and `*.s3.example`.
  hosts: []
  # TLS Secret for these hosts.
  tlsSecret: ""
  # TLS Secret for `*.DOMAIN` of `s3.websiteDomain`. Defaults to `ingress.tlsSecret`.
  websiteTlsSecret: ""
  # Merged over the chart's ingress-nginx annotations, which stream bodies of any size.
  annotations: {}
  # Labels of the Ingress.
  labels: {}

# Prometheus metrics.
metrics:
  # Whether to expose the metrics of the gateways and the operator through Services.
  enabled: true
  serviceMonitor:
    # Whether to create a ServiceMonitor for the Prometheus operator.
    enabled: false
    # Scrape interval.
    interval: 30s
    # Extra labels of the ServiceMonitor.
    labels: {}
  prometheusRule:
    # Whether to create a PrometheusRule with the alerts. They expect the labels of the ServiceMonitor's targets.
    enabled: false
    # Extra labels of the PrometheusRule.
    labels: {}
  dashboard:
    # Whether to create a ConfigMap with the Grafana dashboard.
    enabled: false
    # Labels by which Grafana's sidecar finds the ConfigMap. Defaults to `grafana_dashboard=1`.
    labels: {}

# NetworkPolicies for the admin API, the metrics and SeaweedFS.
networkPolicy:
  # Whether to create the policies. Must be true if the chart runs SeaweedFS.
  enabled: true
  # NetworkPolicy peers that may reach the admin API, besides the operator and the COSI driver.
  adminFrom: []
  # NetworkPolicy peers that may read the metrics. Defaults to the pods of the release's namespace.
  metricsFrom: []
