# What the Barman Cloud plugin needs besides the permissions of CloudNativePG's operator. Bind it to that operator's service account.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: cnpg-barman-cloud}
rules:
  - {apiGroups: [barmancloud.cnpg.io], resources: [objectstores], verbs: [get, list, watch]}
  - {apiGroups: [barmancloud.cnpg.io], resources: [objectstores/status], verbs: [update]}
