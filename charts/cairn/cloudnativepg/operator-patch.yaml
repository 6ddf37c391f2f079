# A JSON patch for the Deployment of CloudNativePG's operator: two replicas in different zones, a faster change of leader, and no CPU
# limit. See docs/operations/kubernetes.md#run-its-operator-in-two-zones.
- {op: add, path: /spec/replicas, value: 2}
- {op: add, path: /spec/template/spec/containers/0/args/-, value: --leader-lease-duration=6}
- {op: add, path: /spec/template/spec/containers/0/args/-, value: --leader-renew-deadline=4}
- {op: add, path: /spec/template/spec/containers/0/resources/limits, value: {memory: 200Mi}}
- op: add
  path: /spec/template/spec/affinity
  value:
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: topology.kubernetes.io/zone
          labelSelector: {matchLabels: {app.kubernetes.io/name: cloudnative-pg}}
