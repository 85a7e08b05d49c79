{{- $values := .Values.haproxy | default dict }}
{{- if $values.enabled }}
{{- $name := include "ledgermq.name" . }}
{{- $domain := include "ledgermq.domain" . }}
{{- $component := list . "haproxy" }}
{{- $groups := int (max .Values.birth.groups $values.groups) }}
{{- $nodes := list }}
{{- range until (int (max .Values.replicas $values.nodes)) }}
{{- $nodes = append $nodes (printf "%s-%d.%s-nodes.%s" $name . $name $domain) }}
{{- end }}
{{- $print := list "stable-address" "haproxy" "--resolve" "--bind" (ternary "::" "0.0.0.0" .Values.ipv6) }}
{{- $print = concat $print (list "--groups" (toString $groups) "--also-node" (join "," $nodes) "--output" "/config/haproxy.cfg") }}
{{- $steps := dict "1-set" (list "stable-address" "set" (printf "%s-stable.%s" $name $domain)) "2-print" $print }}
# The stable addresses of the Raft groups. See docs/failover.md.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-stable
  labels: {{- include "ledgermq.labels" $component | nindent 4 }}
spec:
  selector: {{- include "ledgermq.selector" $component | nindent 4 }}
  ports:
    {{- range until $groups }}
    - { name: group-{{ . }}, port: {{ add 13911 (mul 10 .) }} }
    - { name: group-{{ . }}-vip, port: {{ add 13909 (mul 10 .) }} }
    {{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-haproxy
  labels: {{- include "ledgermq.labels" $component | nindent 4 }}
spec:
  replicas: {{ int $values.replicas }}
  serviceName: {{ $name }}-stable
  podManagementPolicy: Parallel
  # A restart cuts the clients' connections, so an upgrade of the nodes must not cause one.
  updateStrategy: { type: OnDelete }
  selector:
    matchLabels: {{- include "ledgermq.selector" $component | nindent 6 }}
  template:
    metadata:
      labels: {{ merge (include "ledgermq.selector" $component | fromYaml) .Values.podLabels | toJson }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "ledgermq.pod" . | nindent 6 }}
      # HAProxy waits for its connections to end, which those of consumers never do.
      terminationGracePeriodSeconds: 2
      affinity:
        # Nobody resets the connections of a vanished HAProxy, so it should not vanish with a node.
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range list "node" "haproxy" }}
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: { matchLabels: {{ include "ledgermq.selector" (list $ .) | fromYaml | toJson }} }
            {{- end }}
      initContainers:
        {{- range $step, $words := $steps }}
        - name: step-{{ $step }}
          {{- include "ledgermq.container" $ | nindent 10 }}
          args: {{ prepend $words "admin" | toJson }}
          env:
            - { name: NAMESRV_ADDR, value: "{{ $name }}-namesrv.{{ $domain }}:9876" }
            {{- include "ledgermq.toolVariables" $ | nindent 12 }}
          resources: {{ toJson $values.resources }}
          volumeMounts:
            - { name: config, mountPath: /config }
            - { name: secrets, mountPath: /etc/ledgermq-secrets, readOnly: true }
        {{- end }}
      containers:
        - name: haproxy
          image: {{ quote $values.image }}
          command: [haproxy, -db, -f, /config/haproxy.cfg]
          securityContext: {{ toJson .Values.securityContext }}
          readinessProbe:
            tcpSocket: { port: 13911 }
            periodSeconds: 2
          resources: {{ toJson $values.resources }}
          volumeMounts:
            - { name: config, mountPath: /config, readOnly: true }
      volumes:
        - { name: config, emptyDir: {} }
        {{- include "ledgermq.secretsVolume" (list . "password" "ca.crt") | nindent 8 }}
{{- end }}
