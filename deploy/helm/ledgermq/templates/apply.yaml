{{- $values := .Values.apply | default dict }}
{{- if $values.file }}
{{- $name := include "ledgermq.name" . }}
{{- $component := list . "apply" }}
{{- $namesrv := printf "--namesrv=%s-namesrv.%s:9876" $name (include "ledgermq.domain" .) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-apply
  labels: {{- include "ledgermq.labels" $component | nindent 4 }}
# Base64 carries a file from Windows unchanged.
binaryData:
  cluster.toml: {{ b64enc $values.file | quote }}
---
# This Job makes the cluster match `apply.file`, once the cluster serves.
apiVersion: batch/v1
kind: Job
metadata:
  {{- if .Release.IsUpgrade }}
  name: {{ $name }}-apply
  {{- else }}
  # `helm template` renders this form. `kubectl apply` cannot change a Job, so each needs its own name.
  name: {{ $name }}-apply-{{ list .Chart.Version .Values | toJson | sha256sum | trunc 8 }}
  {{- end }}
  labels: {{- include "ledgermq.labels" $component | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    # A failed Job stays, because its log names the bad line.
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  # A rollout may interrupt the command, and the same command does the rest.
  backoffLimit: 3
  {{- if not .Release.IsUpgrade }}
  ttlSecondsAfterFinished: 86400
  {{- end }}
  template:
    metadata:
      labels: {{ merge (include "ledgermq.selector" $component | fromYaml) .Values.podLabels | toJson }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "ledgermq.pod" . | nindent 6 }}
      restartPolicy: Never
      initContainers:
        - name: health
          {{- include "ledgermq.container" . | nindent 10 }}
          args: [admin, {{ quote $namesrv }}, health, --wait, 5m]
          env: {{- include "ledgermq.toolVariables" . | nindent 12 }}
          resources: {{ toJson .Values.namesrv.resources }}
          volumeMounts:
            - { name: secrets, mountPath: /etc/ledgermq-secrets, readOnly: true }
      containers:
        - name: apply
          {{- include "ledgermq.container" . | nindent 10 }}
          args: [admin, {{ quote $namesrv }}, --yes, apply, {{ if $values.prune }}--prune, {{ end }}/etc/ledgermq/cluster.toml]
          env: {{- include "ledgermq.toolVariables" . | nindent 12 }}
          {{- with $values.passwordsSecret }}
          envFrom:
            - secretRef: { name: {{ quote . }} }
          {{- end }}
          resources: {{ toJson .Values.namesrv.resources }}
          volumeMounts:
            - { name: file, mountPath: /etc/ledgermq, readOnly: true }
            - { name: secrets, mountPath: /etc/ledgermq-secrets, readOnly: true }
      volumes:
        - name: file
          configMap: { name: {{ $name }}-apply }
        {{- include "ledgermq.secretsVolume" (list . "password" "ca.crt") | nindent 8 }}
{{- end }}
