{{- range $component := list "node" "namesrv" }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "ledgermq.name" $ }}-{{ $component }}s
  labels: {{- include "ledgermq.labels" (list $ $component) | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "ledgermq.selector" (list $ $component) | nindent 6 }}
{{- end }}
