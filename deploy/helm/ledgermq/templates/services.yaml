{{- $name := include "ledgermq.name" . }}
{{- /*
The headless Services give each pod its stable name. The names must resolve for unready pods too:
servers become ready only by talking to each other, and a stopping node still forwards requests.
*/}}
{{- range $component := list "node" "namesrv" }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $component }}s
  labels:
    {{- include "ledgermq.labels" (list $ $component) | nindent 4 }}
    ledgermq/metrics: "true"
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "ledgermq.selector" (list $ $component) | nindent 4 }}
  ports:
    - { name: http, port: {{ ternary 5557 9878 (eq $component "node") }}, targetPort: http }
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-namesrv
  labels: {{- include "ledgermq.labels" (list . "namesrv") | nindent 4 }}
spec:
  selector: {{- include "ledgermq.selector" (list . "namesrv") | nindent 4 }}
  ports:
    - { name: namesrv, port: 9876, targetPort: namesrv }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-grpc
  labels: {{- include "ledgermq.labels" (list . "node") | nindent 4 }}
spec:
  selector: {{- include "ledgermq.selector" (list . "node") | nindent 4 }}
  ports:
    - { name: grpc, port: 8081, targetPort: grpc }
