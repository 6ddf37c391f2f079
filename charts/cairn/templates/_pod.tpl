{{- /* What the pods of every workload share. Unless stated otherwise, each template takes `root` and `component`. */ -}}

{{- /*
The pod settings of a component, as JSON: the top-level values, and over them those of the component's section. Maps are merged, and
anything else is replaced. Helper pods follow the nodes of the pods that they serve. PostgreSQL's have the backup reporter's image.
*/ -}}
{{- define "cairn.podSettings" -}}
{{- $values := .root.Values -}}
{{- $catalog := $values.clusters.cloudNativePG -}}
{{- $sections := dict "gateway" $values.gateway "operator" $values.operator "cosi" $values.cosi "seaweedfs" $values.clusters.seaweedfs "catalog" $catalog "backup" ($catalog).backup -}}
{{- $layers := list $values -}}
{{- $database := list $catalog ($catalog.spec).affinity -}}
{{- range get (dict "backup" $database "functions" $database "secrets" (list $values.gateway) "check" (list $values.gateway)) .component | default list | compact -}}
  {{- $layers = append $layers (pick . "nodeSelector" "tolerations") -}}
{{- end -}}
{{- $settings := dict "podSecurityContext" dict "securityContext" dict "affinity" dict -}}
{{- range $layer := append $layers (get $sections .component) | compact -}}
  {{- range $name := list "podLabels" "podAnnotations" "podSecurityContext" "securityContext" "nodeSelector" "tolerations" "affinity" "topologySpreadConstraints" "priorityClassName" -}}
    {{- with index $layer $name }}{{ $settings = mergeOverwrite $settings (dict $name (deepCopy .)) }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- toJson $settings -}}
{{- end }}

{{- /*
A pod's metadata. Also takes the chart's own `labels` and `annotations`, and `usesApi`: Cozystack's network policies keep a tenant's
pods from the API server unless they have a label.
*/ -}}
{{- define "cairn.podMetadata" -}}
{{- $settings := include "cairn.podSettings" . | fromJson -}}
{{- $labels := list .root.Values.commonLabels $settings.podLabels .labels -}}
{{- if .usesApi }}{{ $labels = prepend $labels (dict "policy.cozystack.io/allow-to-apiserver" "true") }}{{ end -}}
{{- /* A new version alone must neither outdate SeaweedFS's pods nor repeat a Job, and CloudNativePG labels its own. */ -}}
{{- if ne .component "catalog" -}}
  {{- $labels = append $labels (include (ternary "cairn.selector" "cairn.labels" (has .component (list "seaweedfs" "functions"))) . | fromYaml) -}}
{{- end -}}
labels: {{- include "cairn.strings" $labels | nindent 2 }}
{{- with include "cairn.strings" (list $settings.podAnnotations .annotations) | fromYaml }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- /*
The fields of a pod's spec for pulling, security and scheduling. Also takes the pod's `zone`, its `antiAffinity`, which the values
can only add to, and its `spread` constraints, of which they can replace all but the required ones.
*/ -}}
{{- define "cairn.podSpec" -}}
{{- $settings := include "cairn.podSettings" . | fromJson -}}
{{- $spec := pick $settings "tolerations" "affinity" "priorityClassName" -}}
{{- $_ := set $spec "imagePullSecrets" (include "cairn.pullSecrets" . | fromJsonArray) -}}
{{- $_ := set $spec "securityContext" (mergeOverwrite (include "cairn.podSecurity" . | fromYaml) $settings.podSecurityContext) -}}
{{- $spread := $settings.topologySpreadConstraints | default .spread -}}
{{- range $own := .spread -}}
  {{- $isMissing := eq .whenUnsatisfiable "DoNotSchedule" -}}
  {{- range $spread }}{{ if and (eq .topologyKey $own.topologyKey) (eq .whenUnsatisfiable $own.whenUnsatisfiable) }}{{ $isMissing = false }}{{ end }}{{ end -}}
  {{- if $isMissing }}{{ $spread = append $spread $own }}{{ end -}}
{{- end -}}
{{- $_ := set $spec "topologySpreadConstraints" $spread -}}
{{- $_ := set $spec "nodeSelector" (include "cairn.strings" (list $settings.nodeSelector) | fromYaml) -}}
{{- with (.zone).topologyZone }}{{ $_ := set $spec.nodeSelector "topology.kubernetes.io/zone" . }}{{ end -}}
{{- range $kind, $terms := .antiAffinity -}}
  {{- include "cairn.addTerms" (dict "affinity" $spec.affinity "field" "podAntiAffinity" "kind" $kind "terms" $terms) -}}
{{- end -}}
{{- if .zone }}{{ include "cairn.separateZone" (dict "root" .root "component" .component "zone" .zone "affinity" $spec.affinity) }}{{ end -}}
{{- include "cairn.withoutEmpty" $spec -}}
{{- end }}

{{- /* Puts `terms` of one `kind` before the others in a `field` of an `affinity`. */ -}}
{{- define "cairn.addTerms" -}}
{{- $rules := get .affinity .field | default dict -}}
{{- $_ := set .affinity .field (set $rules .kind (concat .terms (get $rules .kind | default list))) -}}
{{- end }}

{{- /* The same settings as fields of a CloudNativePG Cluster. Takes the root. */ -}}
{{- define "cairn.databasePods" -}}
{{- $component := dict "root" . "component" "catalog" "usesApi" true -}}
{{- $settings := include "cairn.podSettings" $component | fromJson -}}
{{- $spec := pick $settings "topologySpreadConstraints" "priorityClassName" -}}
{{- $_ := set $spec "inheritedMetadata" (include "cairn.podMetadata" $component | fromYaml) -}}
{{- /* PostgreSQL starts only as the owner of its files, so the top-level IDs do not apply to it. */ -}}
{{- range list "podSecurityContext" "securityContext" -}}
  {{- $shared := omit (get $settings .) "runAsUser" "runAsGroup" "fsGroup" -}}
  {{- $_ := set $spec . (mergeOverwrite $shared (get $.Values.clusters.cloudNativePG . | default dict)) -}}
{{- end -}}
{{- $rules := $settings.affinity -}}
{{- $affinity := dict "nodeAffinity" $rules.nodeAffinity "additionalPodAffinity" $rules.podAffinity "additionalPodAntiAffinity" $rules.podAntiAffinity "tolerations" $settings.tolerations -}}
{{- $_ := set $affinity "nodeSelector" (include "cairn.strings" (list $settings.nodeSelector) | fromYaml) -}}
{{- include "cairn.withoutEmpty" (set $spec "affinity" (include "cairn.withoutEmpty" $affinity | fromYaml)) -}}
{{- end }}

{{- define "cairn.pullSecrets" -}}
{{- $secrets := .root.Values.image.pullSecrets | default list -}}
{{- if has .component (list "catalog" "backup") -}}
  {{- $secrets = concat ((.root.Values.clusters.cloudNativePG.spec).imagePullSecrets | default list) $secrets -}}
{{- end -}}
{{- uniq $secrets | toJson -}}
{{- end }}

{{- define "cairn.podSecurity" -}}
runAsNonRoot: true
{{- if not (include "cairn.platformAssignsIds" .root) }}
runAsUser: 65532
runAsGroup: 65532
fsGroup: 65532
{{- end }}
# Avoids a recursive ownership change of large volumes at every start.
fsGroupChangePolicy: OnRootMismatch
seccompProfile: {type: RuntimeDefault}
{{- $sendsChunks := and (eq .root.Values.mode "clusters") (has .component (list "gateway" "seaweedfs")) }}
{{- /* The kubelet and the namespace's Pod Security version can each refuse the sysctl, and the chart sees neither. */}}
{{- if and $sendsChunks (eq (toString .root.Values.clusters.keepTcpWindows) "true") }}
sysctls: [{name: net.ipv4.tcp_slow_start_after_idle, value: "0"}]
{{- end }}
{{- end }}

{{- define "cairn.containerSecurity" -}}
{{- $defaults := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) -}}
{{- mergeOverwrite $defaults (include "cairn.podSettings" . | fromJson).securityContext | toYaml -}}
{{- end }}

{{- /*
Whether OpenShift chooses the user and the groups. Takes the root. A release whose pods were admitted with the chart's user keeps it,
because that user owns the files on the volumes.
*/ -}}
{{- define "cairn.platformAssignsIds" -}}
{{- $choice := toString .Values.openShift -}}
{{- $assigns := eq $choice "true" -}}
{{- if and (not (has $choice (list "true" "false"))) (.Capabilities.APIVersions.Has "security.openshift.io/v1") -}}
  {{- $assigns = true -}}
  {{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items -}}
    {{- $isOwn := eq (dig "spec" "selector" "matchLabels" "app.kubernetes.io/instance" "" .) $.Release.Name -}}
    {{- $isRefused := and .spec.replicas (not (.status).replicas) -}}
    {{- if and $isOwn (not $isRefused) (eq (int (.spec.template.spec.securityContext).runAsUser) 65532) }}{{ $assigns = false }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- if $assigns }}yes{{ end -}}
{{- end }}

{{- /* An `image` with image.registry in place of its own registry. Also takes `root`. */ -}}
{{- define "cairn.imageReference" -}}
{{- if .root.Values.image.registry -}}
{{- $prefix := print (trimSuffix "/" .root.Values.image.registry) "/" -}}
{{ $prefix }}{{ regexReplaceAll "^([^/]*[.:][^/]*|localhost)/" (trimPrefix $prefix .image) "" }}
{{- else -}}
{{- /* --reuse-values keeps the short name of charts up to 0.5.0, which CRI-O can refuse as ambiguous. */ -}}
{{ regexReplaceAll "^chrislusf/" .image "docker.io/chrislusf/" }}
{{- end -}}
{{- end }}
