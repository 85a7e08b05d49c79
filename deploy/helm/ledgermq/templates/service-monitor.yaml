{{- if .Values.serviceMonitor.enabled }}
{{- $name := include "ledgermq.name" . }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{ merge (include "ledgermq.labels" (list . "metrics") | fromYaml) .Values.serviceMonitor.labels | toJson }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: ledgermq
      app.kubernetes.io/instance: {{ quote .Release.Name }}
      ledgermq/metrics: "true"
  endpoints:
    - port: http
      interval: {{ quote .Values.serviceMonitor.interval }}
      scheme: https
      tlsConfig:
        # Prometheus connects to the pods' addresses, which no certificate names.
        serverName: {{ $name }}-namesrv.{{ include "ledgermq.domain" . }}
        ca:
          secret: { name: {{ include "ledgermq.secret" (list . "tls") }}, key: ca.crt }
      relabelings:
        # The labels that the alert rules of deploy/monitoring expect.
        - { targetLabel: job, replacement: ledgermq }
        - sourceLabels: [__meta_kubernetes_service_label_app_kubernetes_io_component]
          regex: namesrv
          targetLabel: job
          replacement: ledgermq-namesrv
        - { targetLabel: cluster, replacement: "{{ .Release.Namespace }}/{{ $name }}" }
        # A pod keeps its name, but not its address.
        - { sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance }
{{- end }}
