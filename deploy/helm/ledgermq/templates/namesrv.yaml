{{- $name := include "ledgermq.name" . }}
{{- $component := list . "namesrv" }}
# Name servers store nothing. They need stable names, because each node registers with all of them.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-namesrv
  labels: {{- include "ledgermq.labels" $component | nindent 4 }}
spec:
  replicas: {{ int .Values.namesrv.replicas }}
  serviceName: {{ $name }}-namesrvs
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "ledgermq.selector" $component | nindent 6 }}
  template:
    metadata:
      labels: {{ merge (include "ledgermq.selector" $component | fromYaml) .Values.podLabels | toJson }}
      annotations: {{ merge (dict "ledgermq/namesrv.toml" (include "ledgermq.namesrvConfig" .)) .Values.podAnnotations | toJson }}
    spec:
      {{- include "ledgermq.pod" . | nindent 6 }}
      {{- include "ledgermq.spread" $component | nindent 6 }}
      containers:
        - name: namesrv
          {{- include "ledgermq.container" . | nindent 10 }}
          args: [namesrv, --config, /etc/ledgermq/namesrv.toml]
          ports:
            - { name: namesrv, containerPort: 9876 }
            - { name: http, containerPort: 9878 }
          livenessProbe:
            httpGet: { path: /healthz, port: http, scheme: HTTPS }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # The name server has the users and the routes of all groups.
          readinessProbe:
            httpGet: { path: /readyz, port: http, scheme: HTTPS }
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 3
          resources: {{ toJson .Values.namesrv.resources }}
          volumeMounts:
            - { name: config, mountPath: /etc/ledgermq, readOnly: true }
            - { name: secrets, mountPath: /etc/ledgermq-secrets, readOnly: true }
      volumes:
        {{- include "ledgermq.configVolume" (list "namesrv.toml") | nindent 8 }}
        {{- include "ledgermq.secretsVolume" (list . "cluster-secret" "tls.crt" "tls.key") | nindent 8 }}
