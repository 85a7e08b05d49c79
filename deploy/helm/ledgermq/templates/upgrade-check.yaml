{{- $name := include "ledgermq.name" . }}
{{- $configs := dict "ledgermq/ledgermq.toml" (include "ledgermq.nodeConfig" .) "ledgermq/namesrv.toml" (include "ledgermq.namesrvConfig" .) }}
{{- if and (include "ledgermq.isRepair" .) (include "ledgermq.isShrinking" .) }}
{{- fail "no node is ready, so nothing shows that the last pods hold no replicas: repair the cluster first, and lower replicas afterwards" }}
{{- end }}
# This Job fails an upgrade before anything has changed. It checks the new settings with the new
# image. It also checks the members, because a StatefulSet with parallel starts deletes the first pod
# of a rollout even if another pod is down. A lower `replicas` must stop no pod that holds a replica.
apiVersion: batch/v1
kind: Job
metadata:
  {{- if .Release.IsUpgrade }}
  name: {{ $name }}-upgrade-check
  {{- else }}
  # `helm template` renders this form. `kubectl apply` cannot change a Job, so each needs its own name.
  name: {{ $name }}-check-{{ list .Chart.Version .Values | toJson | sha256sum | trunc 8 }}
  {{- end }}
  labels: {{- include "ledgermq.labels" (list . "upgrade-check") | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    # A failed Job stays, because its log names the bad line or the missing member.
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  {{- if not .Release.IsUpgrade }}
  ttlSecondsAfterFinished: 86400
  {{- end }}
  template:
    metadata:
      labels: {{ merge (include "ledgermq.selector" (list . "upgrade-check") | fromYaml) .Values.podLabels | toJson }}
      annotations: {{ merge $configs .Values.podAnnotations | toJson }}
    spec:
      {{- include "ledgermq.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        {{- range $server, $file := dict "broker" "ledgermq.toml" "namesrv" "namesrv.toml" }}
        - name: {{ $server }}-config
          {{- include "ledgermq.container" $ | nindent 10 }}
          args: [{{ $server }}, --check-config, --config, /etc/ledgermq/{{ $file }}]
          {{- if eq $server "broker" }}
          env:
            # The variables of the first pod, with placeholders for its machine.
            - { name: POD_NAME, value: {{ $name }}-0 }
            - { name: POD_INDEX, value: "0" }
            - { name: HOST_IP, value: localhost }
            - { name: MACHINE_NAME, value: machine }
            - { name: MACHINE_ZONE, value: zone }
            {{- include "ledgermq.nodeVariables" $ | nindent 12 }}
          {{- end }}
          resources: {{ toJson $.Values.namesrv.resources }}
          volumeMounts:
            - { name: config, mountPath: /etc/ledgermq, readOnly: true }
            - { name: secrets, mountPath: /etc/ledgermq-secrets, readOnly: true }
            {{- range $.Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
        {{- end }}
        {{- $needsAll := .Values.rollout.needsAllMembers }}
        {{- if and (or $needsAll (include "ledgermq.isShrinking" .)) (not (include "ledgermq.isRepair" .)) }}
        - name: members
          {{- include "ledgermq.container" . | nindent 10 }}
          args: [admin, health, {{ if $needsAll }}--all-members, {{ end }}--wait, {{ int .Values.rollout.waitSeconds }}s]
          env:
            - name: NAMESRV_ADDR
              value: {{ $name }}-namesrv.{{ include "ledgermq.domain" . }}:9876
            # Argo CD runs this Job before the first installation too. The ConfigMap is missing then.
            # An older image ignores the variable, but would refuse the option.
            - { name: LEDGERMQ_ONLY_IF_EXISTS, value: /etc/ledgermq-installed/birth.json }
            - { name: LEDGERMQ_KEPT_PODS, value: "{{ $name }}={{ int .Values.replicas }}" }
            {{- include "ledgermq.toolVariables" . | nindent 12 }}
          resources: {{ toJson .Values.namesrv.resources }}
          volumeMounts:
            - { name: secrets, mountPath: /etc/ledgermq-secrets, readOnly: true }
            - { name: installed, mountPath: /etc/ledgermq-installed, readOnly: true }
        {{- end }}
      volumes:
        - name: installed
          configMap: { name: {{ $name }}, optional: true }
        {{- include "ledgermq.configVolume" (list "ledgermq.toml" "namesrv.toml") | nindent 8 }}
        {{- include "ledgermq.secretsVolume" (list . "cluster-secret" "password" "ca.crt" "tls.crt" "tls.key") | nindent 8 }}
        {{- range $.Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
