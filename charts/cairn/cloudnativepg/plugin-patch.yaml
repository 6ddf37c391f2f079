# A strategic merge patch for the Deployment of CloudNativePG's operator, which runs the Barman Cloud plugin in each of its pods. See
# docs/operations/clustered-backup.md#install-the-plugin.
spec:
  template:
    spec:
      volumes: [{name: plugins, emptyDir: {}}]
      containers: [{name: manager, volumeMounts: [{name: plugins, mountPath: /plugins}]}]
      initContainers:
        - name: barman-cloud
          image: ghcr.io/cloudnative-pg/plugin-barman-cloud-sidecar:v0.16.0
          restartPolicy: Always
          args: [operator, --plugin-path=/plugins]
          env:
            - name: SIDECAR_IMAGE
              value: ghcr.io/cloudnative-pg/plugin-barman-cloud-sidecar:v0.16.0
          volumeMounts: [{name: plugins, mountPath: /plugins}]
          resources: {requests: {cpu: 50m, memory: 64Mi}}
          startupProbe:  # the operator looks for the socket only when it starts
            exec: {command: [python3, -c, "import os; os.stat('/plugins/barman-cloud.cloudnative-pg.io')"]}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 60
          securityContext:
            runAsUser: 10001  # the operator's user
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
