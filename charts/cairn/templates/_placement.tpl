{{- /* Which datacentre each zone runs in. A datacentre is a value of the nodes' label topology.kubernetes.io/zone. */ -}}

{{- /* Whether the chart may list the Nodes. A release with only namespaced resources may lack the permission. */ -}}
{{- define "cairn.readsNodes" -}}
{{- if and (dig "checkControlPlane" true .Values.clusters.cloudNativePG) (or .Values.operator.enabled (include "cairn.installsCrd" .)) }}yes{{ end -}}
{{- end }}

{{- /* clusters.zones as JSON. A zone without a topologyZone gets the one that the chart has chosen, if any. */ -}}
{{- define "cairn.placedZones" -}}
{{- $chosen := (include "cairn.placement" . | fromJson).zones | default dict -}}
{{- $zones := list -}}
{{- range .Values.clusters.zones -}}
  {{- $zones = append $zones (merge (deepCopy .) (dict "topologyZone" (get $chosen .name))) -}}
{{- end -}}
{{- toJson $zones -}}
{{- end }}

{{- /* Whether each zone and each PostgreSQL instance needs a datacentre of its own (ADR 121). */ -}}
{{- define "cairn.separatesDatacentres" -}}
{{- if and (eq .Values.mode "clusters") (eq (include "cairn.antiAffinity" .) "required") (ge (int (.Values.clusters.datacentres | default 3)) 3) }}yes{{ end -}}
{{- end }}

{{- /* The label of the nodes by which the PostgreSQL instances keep apart. */ -}}
{{- define "cairn.failureDomain" -}}
{{ ternary "kubernetes.io/hostname" "topology.kubernetes.io/zone" (empty (include "cairn.separatesDatacentres" .)) }}
{{- end }}

{{- /* Whether the scheduler chooses the datacentre of a zone that must have its own. */ -}}
{{- define "cairn.schedulerPlacesZones" -}}
{{- if include "cairn.separatesDatacentres" . -}}
  {{- range include "cairn.placedZones" . | fromJsonArray }}{{ if not (or .topologyZone .masters) }}yes{{ end }}{{ end -}}
{{- end -}}
{{- end }}

{{- define "cairn.checkDatacentres" -}}
{{- if include "cairn.separatesDatacentres" . -}}
  {{- $advice := "If the store has fewer than three datacentres, state their number in clusters.datacentres" -}}
  {{- $named := dict -}}
  {{- range $zone := include "cairn.placedZones" . | fromJsonArray -}}
    {{- if .topologyZone -}}
      {{- with get $named .topologyZone -}}
        {{- fail (printf "clusters.zones: %s would share %s with %s. Choose another topologyZone. %s" $zone.name $zone.topologyZone . $advice) -}}
      {{- end -}}
      {{- $_ := set $named .topologyZone .name -}}
    {{- else if and .masters (include "cairn.hasSeaweedfs" $) -}}
      {{- fail (printf "clusters.zones: set the topologyZone of %s to the datacentre of its SeaweedFS, so that the other zones avoid it. %s" .name $advice) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{- /*
Adds to an `affinity` the rules for a pod of a `zone` that has no topologyZone. Also takes `root` and `component`. A gateway follows
its zone's SeaweedFS, and never the reverse, because a gateway could draw SeaweedFS away from its volumes.
*/ -}}
{{- define "cairn.separateZone" -}}
{{- if and (include "cairn.separatesDatacentres" .root) (not .zone.topologyZone) (not .zone.masters) -}}
  {{- $servers := include "cairn.selector" (dict "root" .root "component" "seaweedfs") | fromYaml -}}
  {{- $fields := dict "podAffinity" "In" -}}
  {{- if eq .component "seaweedfs" -}}
    {{- $_ := set $fields "podAntiAffinity" "NotIn" -}}
    {{- $named := list -}}
    {{- range include "cairn.placedZones" .root | fromJsonArray }}{{ $named = append $named .topologyZone }}{{ end -}}
    {{- include "cairn.requireDatacentre" (dict "affinity" .affinity "except" (compact $named)) -}}
  {{- end -}}
  {{- range $field, $operator := $fields -}}
    {{- $peers := dict "matchLabels" $servers "matchExpressions" (list (dict "key" "cairn/zone" "operator" $operator "values" (list $.zone.name))) -}}
    {{- $terms := list (dict "topologyKey" "topology.kubernetes.io/zone" "labelSelector" $peers) -}}
    {{- include "cairn.addTerms" (dict "affinity" $.affinity "field" $field "kind" "requiredDuringSchedulingIgnoredDuringExecution" "terms" $terms) -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{- /*
What the chart has chosen, as JSON: the datacentres of the `zones` by name. Only a new store gets a choice. Later renderings read it
from the record, because volumes cannot follow a change of the nodes. It is empty without lookups, and the scheduler then chooses.
The result is cached in the root, so that a rendering lists the Nodes once and all templates agree.
*/ -}}
{{- define "cairn.placement" -}}
{{- if not (hasKey . "cairnPlacement") -}}
  {{- $placement := dict -}}
  {{- if eq .Values.mode "clusters" -}}
    {{- $placement = include (ternary "cairn.choosePlacement" "cairn.recordedPlacement" (eq (include "cairn.isNewStore" .) "yes")) . | fromJson -}}
  {{- end -}}
  {{- $_ := set . "cairnPlacement" $placement -}}
{{- end -}}
{{- toJson .cairnPlacement -}}
{{- end }}

{{- /* `helm uninstall` keeps the claims and the Cluster, so an installation can continue a store. Without lookups, nothing is found. */ -}}
{{- define "cairn.isNewStore" -}}
{{- if .Release.IsInstall -}}
  {{- $name := include "cairn.name" . -}}
  {{- $traces := list (lookup "v1" "ConfigMap" .Release.Namespace $name) (include "cairn.existingDatabase" . | fromJson) -}}
  {{- range .Values.clusters.zones -}}
    {{- if not .masters -}}
      {{- $traces = append $traces (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%s-volume-0" $name .name)) -}}
    {{- end -}}
  {{- end -}}
  {{- if not (compact $traces) }}yes{{ end -}}
{{- end -}}
{{- end }}

{{- /* The record follows a topologyZone in the values, so that removing that value later moves nothing. */ -}}
{{- define "cairn.recordedPlacement" -}}
{{- $record := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-placement" (include "cairn.name" .)) -}}
{{- $placement := dig "data" "placement.json" "{}" $record | fromJson -}}
{{- if $placement.Error }}{{ fail (printf "the ConfigMap %s holds invalid JSON. Restore it from `helm get manifest`" $record.metadata.name) }}{{ end -}}
{{- with $chosen := $placement.zones -}}
  {{- range $zone := $.Values.clusters.zones -}}
    {{- if $zone.topologyZone -}}
      {{- range $.Values.clusters.zones -}}
        {{- if and (not .topologyZone) (eq (get $chosen .name) $zone.topologyZone) -}}
          {{- fail (printf "clusters.zones: %s would share %s with %s, which the chart has placed there. Choose another topologyZone, or set that of both zones" $zone.name $zone.topologyZone .name) -}}
        {{- end -}}
      {{- end -}}
      {{- $_ := set $chosen $zone.name $zone.topologyZone -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- toJson $placement -}}
{{- end }}

{{- define "cairn.choosePlacement" -}}
{{- $placement := dict -}}
{{- $open := list -}}
{{- $chosen := dict -}}
{{- range .Values.clusters.zones -}}
  {{- if .topologyZone }}{{ $_ := set $chosen .name .topologyZone }}{{ else }}{{ $open = append $open . }}{{ end -}}
{{- end -}}
{{- if and $open (include "cairn.separatesDatacentres" .) (include "cairn.readsNodes" .) -}}
  {{- $nodes := (lookup "v1" "Node" "" "").items -}}
  {{- $usable := dict -}}
  {{- range list "gateway" "seaweedfs" -}}
    {{- $settings := include "cairn.podSettings" (dict "root" $ "component" .) | fromJson -}}
    {{- $_ := set $usable . (include "cairn.datacentresFor" (dict "nodes" $nodes "pod" (merge $settings $settings.affinity)) | fromJsonArray) -}}
  {{- end -}}
  {{- $free := list -}}
  {{- range $usable.gateway -}}
    {{- if and (has . $usable.seaweedfs) (not (has . (values $chosen))) }}{{ $free = append $free . }}{{ end -}}
  {{- end -}}
  {{- range $open -}}
    {{- if has .name $free }}{{ $_ := set $chosen .name .name }}{{ $free = without $free .name }}{{ end -}}
  {{- end -}}
  {{- /* The chart cannot see where an existing SeaweedFS cluster runs. */ -}}
  {{- range $open -}}
    {{- if and $free (not .masters) (not (hasKey $chosen .name)) }}{{ $_ := set $chosen .name (first $free) }}{{ $free = rest $free }}{{ end -}}
  {{- end -}}
  {{- if eq (len $chosen) (len .Values.clusters.zones) }}{{ $_ := set $placement "zones" $chosen }}{{ end -}}
{{- end -}}
{{- toJson $placement -}}
{{- end }}

{{- /*
The datacentres in which one of the `nodes` accepts a `pod`, as a sorted JSON list. The pod has `nodeSelector`, `tolerations` and
`nodeAffinity`. A node that is cordoned or not ready counts, because the choice outlasts that state.
*/ -}}
{{- define "cairn.datacentresFor" -}}
{{- $selector := include "cairn.strings" (list .pod.nodeSelector) | fromYaml -}}
{{- $terms := ((.pod.nodeAffinity).requiredDuringSchedulingIgnoredDuringExecution).nodeSelectorTerms -}}
{{- $found := list -}}
{{- range $node := .nodes -}}
  {{- $labels := .metadata.labels | default dict -}}
  {{- $datacentre := get $labels "topology.kubernetes.io/zone" -}}
  {{- if and $datacentre (not (has $datacentre $found)) -}}
    {{- $accepts := not $terms -}}
    {{- range $terms -}}
      {{- $mismatches := include "cairn.mismatches" (dict "rules" .matchExpressions "values" $labels) -}}
      {{- $mismatches = print $mismatches (include "cairn.mismatches" (dict "rules" .matchFields "values" (dict "metadata.name" $node.metadata.name))) -}}
      {{- if and (or .matchExpressions .matchFields) (not $mismatches) }}{{ $accepts = true }}{{ end -}}
    {{- end -}}
    {{- range $name, $value := $selector -}}
      {{- if not (and (hasKey $labels $name) (eq (get $labels $name) $value)) }}{{ $accepts = false }}{{ end -}}
    {{- end -}}
    {{- range $taint := (.spec).taints -}}
      {{- $isTolerated := or (eq .effect "PreferNoSchedule") (regexMatch `^node\.(cloudprovider\.)?kubernetes\.io/` .key) -}}
      {{- range $.pod.tolerations -}}
        {{- $hasValue := or (eq (.operator | default "") "Exists") (eq (.value | default "" | toString) ($taint.value | default "")) -}}
        {{- if and $hasValue (eq (.key | default $taint.key) $taint.key) (eq (.effect | default $taint.effect) $taint.effect) }}{{ $isTolerated = true }}{{ end -}}
      {{- end -}}
      {{- if not $isTolerated }}{{ $accepts = false }}{{ end -}}
    {{- end -}}
    {{- if $accepts }}{{ $found = append $found $datacentre }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- sortAlpha $found | toJson -}}
{{- end }}

{{- /* The keys of those `rules` of a node selector term that the `values` do not meet. */ -}}
{{- define "cairn.mismatches" -}}
{{- range .rules -}}
  {{- $exists := hasKey $.values .key -}}
  {{- $value := get $.values .key -}}
  {{- $isIn := and $exists (has $value (.values | default list)) -}}
  {{- $bound := first (.values | default (list 0)) | int64 -}}
  {{- $results := dict "In" $isIn "NotIn" (not $isIn) "Exists" $exists "DoesNotExist" (not $exists) "Gt" (and $exists (gt (int64 $value) $bound)) "Lt" (and $exists (lt (int64 $value) $bound)) -}}
  {{- if not (get $results .operator) }}{{ .key }} {{ end -}}
{{- end -}}
{{- end }}

{{- /*
Limits an `affinity` to the nodes of a datacentre, `except` the listed ones. Anti-affinity by a label ignores the nodes that lack it,
so one of them could run every pod.
*/ -}}
{{- define "cairn.requireDatacentre" -}}
{{- $key := "requiredDuringSchedulingIgnoredDuringExecution" -}}
{{- $required := list (dict "key" "topology.kubernetes.io/zone" "operator" "Exists") -}}
{{- with .except }}{{ $required = append $required (dict "key" "topology.kubernetes.io/zone" "operator" "NotIn" "values" .) }}{{ end -}}
{{- $rules := .affinity.nodeAffinity | default dict -}}
{{- $terms := dig $key "nodeSelectorTerms" list $rules | default (list dict) -}}
{{- range $terms }}{{ $_ := set . "matchExpressions" (concat (.matchExpressions | default list) $required) }}{{ end -}}
{{- $_ := set .affinity "nodeAffinity" (set $rules $key (dict "nodeSelectorTerms" $terms)) -}}
{{- end }}
