{{- $name := printf "%s-placement" (include "cairn.name" .) -}}
{{- $placement := include "cairn.placement" . -}}
{{- /* A new store also overwrites the record of a deleted one. */ -}}
{{- if and (eq .Values.mode "clusters") (or (fromJson $placement) (lookup "v1" "ConfigMap" .Release.Namespace $name)) -}}
# The datacentres that the chart chose at the installation. Upgrades read them here.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  # The volumes outlive the release.
  {{- include "cairn.metadata" (dict "root" . "component" "placement" "keep" true) | nindent 2 }}
data:
  placement.json: {{ quote $placement }}
{{- end }}
