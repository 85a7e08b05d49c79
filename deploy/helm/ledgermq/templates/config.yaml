{{- $name := include "ledgermq.name" . }}
{{- if lt (int .Values.replicas) (int .Values.birth.seeds) }}
{{- fail "replicas is below birth.seeds: the seeds are the first pods, and all of them must run" }}
{{- end }}
{{- $birth := merge (dict "clusterDomain" .Values.clusterDomain) .Values.birth | toJson }}
{{- $founded := dig "data" "birth.json" $birth (lookup "v1" "ConfigMap" .Release.Namespace $name) }}
{{- if ne $birth $founded }}
{{- fail (printf "birth and clusterDomain can never change: the cluster was founded with %s. To add nodes, raise only replicas" $founded) }}
{{- end }}
# Remembers the values of the birth, which a later upgrade must repeat.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "ledgermq.labels" (list . "config") | nindent 4 }}
data:
  birth.json: {{ quote $birth }}
