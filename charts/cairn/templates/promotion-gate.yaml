{{- if include "cairn.hasDatabase" . }}
{{- $name := printf "%s-promotion-gate" (include "cairn.name" .) -}}
{{- $policy := printf "%s.%s" .Release.Namespace $name -}}
{{- $metadata := include "cairn.metadata" (dict "root" . "component" "operator") -}}
{{- $cluster := include "cairn.databaseName" . -}}
{{- $replication := dig "certificates" "replicationTLSSecret" (printf "%s-replication" $cluster) .Values.clusters.cloudNativePG.spec -}}
# An instance must hold the Cluster's Lease before it is promoted, or starts as a primary. Without Cairn's record in that Lease, the
# policy admits no election: only the holder, and the current primary that Cairn's operator names (ADR 123).
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $policy }}
  {{- $metadata | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ .Release.Namespace | quote }}}
    resourceRules:
      - {apiGroups: [coordination.k8s.io], apiVersions: [v1], resources: [leases], resourceNames: [{{ quote $cluster }}], operations: [UPDATE]}
  variables:
    - {name: record, expression: "object.metadata.?annotations[?'cairn/approval'].orValue('')"}
    - {name: holder, expression: "object.?spec.?holderIdentity.orValue('')"}
    - {name: oldHolder, expression: "oldObject.?spec.?holderIdentity.orValue('')"}
    - {name: primary, expression: "object.metadata.?annotations[?'cairn/primary'].orValue('')"}
  validations:
    # CEL cannot parse JSON. The operator finds out by a dry run that this expression fits its records.
    - expression: >-
        variables.holder == '' || (variables.record == '' ?
        variables.holder == variables.oldHolder || variables.holder == variables.primary :
        variables.record.contains('"approved":{"server":"' + variables.holder + '"'))
      message: the promotion gate has not approved this instance
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $policy }}
  {{- $metadata | nindent 2 }}
spec:
  policyName: {{ $policy }}
  validationActions: [Deny]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  {{- $metadata | nindent 2 }}
rules:
  # The operator logs in to the instances, and replaces a targetPrimary that it cannot approve.
  - {apiGroups: [""], resources: [secrets], resourceNames: {{ list $replication (include "cairn.databaseCaSecret" .) (include "cairn.databasePasswordSecret" .) | toJson }}, verbs: [get]}
  - {apiGroups: [postgresql.cnpg.io], resources: [clusters/status], resourceNames: [{{ quote $cluster }}], verbs: [patch]}
  # After an override, a new claim shows that an instance has a new copy of the catalog.
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "cairn.name" . }}-operator, namespace: {{ .Release.Namespace | quote }}}
{{- end }}
