{{- $name := include "ledgermq.name" . }}
{{- $component := list . "node" }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "ledgermq.labels" $component | nindent 4 }}
spec:
  replicas: {{ int .Values.replicas }}
  serviceName: {{ $name }}-nodes
  # No node is ready alone: birth needs all seeds, and each later start needs a majority.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    {{- if include "ledgermq.isRepair" . }}
    # Without a partition, a deleted pod can return with its broken revision.
    rollingUpdate: { partition: 0 }
    {{- end }}
  selector:
    matchLabels: {{- include "ledgermq.selector" $component | nindent 6 }}
  template:
    metadata:
      labels: {{ merge (include "ledgermq.selector" $component | fromYaml) .Values.podLabels | toJson }}
      annotations: {{ merge (dict "ledgermq/ledgermq.toml" (include "ledgermq.nodeConfig" .)) .Values.podAnnotations | toJson }}
    spec:
      {{- include "ledgermq.pod" . | nindent 6 }}
      {{- include "ledgermq.spread" $component | nindent 6 }}
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      containers:
        - name: node
          {{- include "ledgermq.container" . | nindent 10 }}
          args: [broker, --config, /etc/ledgermq/ledgermq.toml]
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_INDEX
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
            - name: HOST_IP
              valueFrom: { fieldRef: { fieldPath: status.hostIP } }
            {{- if .Values.zone }}
            - name: MACHINE_NAME
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
            - name: MACHINE_ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            {{- end }}
            - name: LEDGERMQ_REVISION
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['controller-revision-hash']" } }
            # For the start-up probe, and for `kubectl exec … -- ledgermq admin`.
            - name: NAMESRV_ADDR
              value: {{ include "ledgermq.namesrvs" . | quote }}
            {{- include "ledgermq.toolVariables" . | nindent 12 }}
            {{- include "ledgermq.nodeVariables" . | nindent 12 }}
          ports:
            - { name: raft, containerPort: 10912 }
            - { name: http, containerPort: 5557 }
            # Routes on this port repeat the client's endpoint, so they outlive a pod's address.
            - { name: grpc, containerPort: 18081 }
            {{- range $n := until (int .Values.birth.groups) }}
            - { name: group-{{ $n }}, containerPort: {{ add 10911 (mul 10 $n) }} }
            {{- end }}
          {{- if .Values.rollout.needsAllMembers }}
          # Holds a rollout: a pod of a new revision has started only once no group lacks a member.
          # The node serves meanwhile, and is never killed for waiting. A pod that restarts with its
          # former revision passes at once.
          startupProbe:
            exec:
              command: [ledgermq, admin, health, --all-members, --revision-file, /var/lib/ledgermq-mark/revision]
            periodSeconds: 3
            timeoutSeconds: 30
            failureThreshold: 2147483647
          {{- end }}
          # The process answers, even while it waits for its birth or recovers its logs.
          livenessProbe:
            httpGet: { path: /healthz, port: http, scheme: HTTPS }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Each replica of this node knows a leader and is up to date.
          readinessProbe:
            httpGet: { path: /readyz, port: http, scheme: HTTPS }
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 3
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/ledgermq }
            - { name: mark, mountPath: /var/lib/ledgermq-mark }
            - { name: config, mountPath: /etc/ledgermq, readOnly: true }
            - { name: secrets, mountPath: /etc/ledgermq-secrets, readOnly: true }
            {{- range $.Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        {{- include "ledgermq.configVolume" (list "ledgermq.toml") | nindent 8 }}
        {{- include "ledgermq.secretsVolume" (list . "cluster-secret" "password" "ca.crt" "tls.crt" "tls.key") | nindent 8 }}
        {{- range $.Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    {{- range $volume, $storage := .Values.storage }}
    - metadata:
        name: {{ $volume }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ quote $storage.size }} }
    {{- end }}
