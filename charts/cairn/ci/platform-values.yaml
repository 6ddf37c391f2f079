# A cluster with rules of its own: a registry mirror, mandatory labels, dedicated nodes, OpenShift's user IDs and load balancers.
image:
  registry: mirror.example:5000/proxy
  repository: storage/cairn
  pullSecrets: [{name: mirror}]
commonLabels: {example.com/cost-centre: 12345678}
commonAnnotations: {example.com/owner: "Storage team"}
openShift: true
podLabels: {sidecar.istio.io/inject: false}
podAnnotations: {example.com/logs: json}
podSecurityContext: {supplementalGroups: [5000]}
securityContext: {runAsNonRoot: true}
nodeSelector: {example.com/role: storage}
tolerations: [{key: storage, operator: Exists}]
affinity:
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: batch}}}
priorityClassName: storage
mode: clusters
s3:
  service:
    type: LoadBalancer
    port: 9000
    labels: {example.com/pool: internal}
    externalTrafficPolicy: Local
    loadBalancerSourceRanges: [10.0.0.0/8]
  proxyProtocol:
    from: [10.0.9.0/28]
    serviceType: LoadBalancer
    loadBalancerClass: service.k8s.aws/nlb
    externalTrafficPolicy: Cluster
clusters:
  masterKeySecret: cairn-master-key
  zones: [{name: geneva}, {name: gland}, {name: lucerne}]
  cloudNativePG:
    backup: {method: plugin, destination: "s3://backups/cairn", credentialsSecret: cairn-backup}
httpRoute:
  enabled: true
  parentRefs: [{name: public, namespace: gateways}]
  hosts: [s3.example]
  requestTimeout: omit
  filters:
    - type: ResponseHeaderModifier
      responseHeaderModifier:
        set: [{name: Strict-Transport-Security, value: max-age=31536000}]
