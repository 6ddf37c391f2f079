{{- $cosi := include "cairn.cosi" . | fromYaml -}}
{{- if $cosi.enabled }}
{{- $name := printf "%s-cosi" (include "cairn.name" .) -}}
{{- $component := dict "root" . "component" "cosi" "usesApi" true -}}
{{- $metadata := include "cairn.metadata" $component -}}
{{- $subjects := list (dict "kind" "ServiceAccount" "name" $name "namespace" .Release.Namespace) -}}
{{- /* The namespace of the SeaweedFS whose driver name this is, if any. Both drivers would handle the same claims. */ -}}
{{- $provider := "" -}}
{{- if hasSuffix ".seaweedfs.objectstorage.k8s.io" $cosi.driverName -}}
  {{- $provider = trimSuffix ".seaweedfs.objectstorage.k8s.io" $cosi.driverName -}}
  {{- if ne $cosi.className $provider -}}
    {{- fail (printf "cosi.className: with this driverName, Cozystack asks for the classes %s. Set it to that name" $provider) -}}
  {{- end -}}
  {{- range (lookup "apps/v1" "Deployment" $provider "").items -}}
    {{- $isDriver := eq (dig "metadata" "labels" "app.kubernetes.io/component" "" .) "objectstorage-provisioner" -}}
    {{- if and $isDriver (or .spec.replicas (dig "status" "replicas" 0 .)) -}}
      {{- fail (printf "cosi.driverName: SeaweedFS's driver still runs under this name, in the Deployment %s/%s. Stop it first. See docs/how-to/cozystack.md#stop-seaweedfss-driver" $provider .metadata.name) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  {{- $metadata | nindent 2 }}
spec:
  replicas: {{ $cosi.replicas }}
  # A sidecar that finds the Lease taken waits a minute before it tries again.
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- include "cairn.selector" $component | nindent 6 }}
  template:
    metadata: {{- include "cairn.podMetadata" $component | nindent 6 }}
    spec:
      {{- include "cairn.provisionerPod" $component | nindent 6 }}
      containers:
        - name: driver
          image: {{ include "cairn.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - cosi
            {{- include "cairn.provisionerArgs" . | nindent 12 }}
            - --driver-name={{ $cosi.driverName }}
            {{- with $cosi.pools }}
            - --disks={{ join "," . }}
            {{- end }}
          env:
            - {name: CAIRN_LOG_FORMAT, value: json}
          {{- include "cairn.provisionerPorts" . | nindent 10 }}
          resources: {{- toYaml ($cosi.resources | default dict) | nindent 12 }}
          securityContext: {{- include "cairn.containerSecurity" $component | nindent 12 }}
          volumeMounts:
            - {name: socket, mountPath: /var/lib/cosi}
            {{- include "cairn.provisionerMounts" . | nindent 12 }}
        - name: sidecar
          image: {{ include "cairn.imageReference" (dict "root" . "image" $cosi.sidecarImage) }}
          env:
            - {name: POD_NAMESPACE, value: {{ quote .Release.Namespace }}}
          resources: {{- toYaml ($cosi.resources | default dict) | nindent 12 }}
          securityContext: {{- include "cairn.containerSecurity" $component | nindent 12 }}
          volumeMounts:
            - {name: socket, mountPath: /var/lib/cosi}
      volumes:
        - {name: socket, emptyDir: {}}
        {{- include "cairn.provisionerVolumes" . | nindent 8 }}
{{- include "cairn.provisionerMetrics" $component }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  {{- $metadata | nindent 2 }}
---
# The sidecar's leader election, and the driver's Secrets.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  {{- $metadata | nindent 2 }}
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, create, update]}
  - {apiGroups: [""], resources: [secrets], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}
  {{- $metadata | nindent 2 }}
rules:
  - {apiGroups: [objectstorage.k8s.io], resources: [buckets, bucketclaims, bucketaccesses], verbs: [get, list, watch, update]}
  - {apiGroups: [objectstorage.k8s.io], resources: [buckets/status, bucketclaims/status, bucketaccesses/status], verbs: [update]}
  - {apiGroups: [objectstorage.k8s.io], resources: [bucketaccesses], verbs: [delete]}
  - {apiGroups: [objectstorage.k8s.io], resources: [bucketclasses, bucketaccessclasses], verbs: [get]}
  - {apiGroups: [""], resources: [secrets], verbs: [get, create, update, delete]}
  - {apiGroups: [""], resources: [events], verbs: [create, patch]}
  - {apiGroups: [""], resources: [namespaces], verbs: [get]}
{{- range $kind, $role := dict "Role" $name "ClusterRole" (printf "%s-%s" .Release.Namespace $name) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: {{ $role }}
  {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ $role }}}
subjects: {{- toYaml $subjects | nindent 2 }}
{{- end }}
---
# COSI's controller binds a Bucket to any claim that names it, and deletes the Bucket with that claim. The driver would protect the
# data, but the Bucket would stay terminating. The name also keeps two releases from using one driver name.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $cosi.driverName | quote }}
  {{- $metadata | nindent 2 }}
spec:
  matchConstraints:
    resourceRules:
      - {apiGroups: [objectstorage.k8s.io], apiVersions: [v1alpha1], operations: [UPDATE], resources: [buckets]}
  matchConditions:
    - name: of-this-driver
      expression: oldObject.?spec.driverName.orValue("").lowerAscii() == {{ quote $cosi.driverName }}
  variables:
    - name: before
      expression: oldObject.?spec.bucketClaim.namespace.orValue("")
    - name: after
      expression: object.?spec.bucketClaim.namespace.orValue("")
    - name: id
      expression: oldObject.?status.bucketID.orValue("")
    - name: isFirstClaim
      expression: object.metadata.name == "bucket-" + object.?spec.bucketClaim.uid.orValue("")
  validations:
    # A Bucket can always return to its owner: the namespace in its ID, or until it has one, that of its first claim.
    - expression: >-
        variables.before == variables.after
        || (variables.id == "" ? variables.before == "" || variables.isFirstClaim : variables.id.startsWith(variables.after + "/"))
      message: the Bucket belongs to another namespace
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $cosi.driverName | quote }}
  {{- $metadata | nindent 2 }}
spec:
  policyName: {{ $cosi.driverName | quote }}
  validationActions: [Deny]
{{- /* The class names and parameters that Cozystack's bucket chart expects. */}}
{{- $lock := dict "objectLockEnabled" "true" }}
{{- $retention := dict "objectLockRetentionMode" "COMPLIANCE" "objectLockRetentionDays" "365" }}
{{- $buckets := dict "" dict "-lock" (merge $retention $lock) }}
{{- $accesses := dict "" "readwrite" "-readonly" "readonly" }}
{{- if $provider }}
{{- $_ := set $buckets "-lock-noretention" $lock }}
{{- $_ = set $accesses "-public" "public-read" }}
{{- end }}
{{- range $pool := prepend ($cosi.pools | default list) "" }}
{{- $class := list $cosi.className $pool | compact | join "-" }}
{{- range $other := $cosi.pools }}
  {{- $suffix := trimPrefix $class (printf "%s-%s" $cosi.className $other) }}
  {{- if and (ne $other $pool) (or (hasKey $buckets $suffix) (hasKey $accesses $suffix)) }}
    {{- fail (printf "cosi.pools: %q would take the name of another class, %s%s. Choose another name" $other $class $suffix) }}
  {{- end }}
{{- end }}
{{- range $suffix, $parameters := $buckets }}
---
apiVersion: objectstorage.k8s.io/v1alpha1
kind: BucketClass
metadata:
  name: {{ print $class $suffix | quote }}
  {{- $metadata | nindent 2 }}
driverName: {{ $cosi.driverName | quote }}
deletionPolicy: {{ ternary "Delete" "Retain" (eq $suffix "") }}
{{- with merge (ternary (dict "disk" $pool) dict (ne $pool "")) $parameters }}
parameters: {{ toJson . }}
{{- end }}
{{- end }}
{{- range $suffix, $policy := $accesses }}
---
apiVersion: objectstorage.k8s.io/v1alpha1
kind: BucketAccessClass
metadata:
  name: {{ print $class $suffix | quote }}
  {{- $metadata | nindent 2 }}
driverName: {{ $cosi.driverName | quote }}
authenticationType: KEY
parameters: {accessPolicy: {{ $policy }}}
{{- end }}
{{- end }}
{{- end }}
