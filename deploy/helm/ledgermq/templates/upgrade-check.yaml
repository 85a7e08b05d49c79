{{- if .Values.rollout.needsAllMembers }}
{{- $name := include "ledgermq.name" . }}
# A StatefulSet with parallel starts deletes the first pod of a rollout even if another pod is down.
# This Job therefore fails the upgrade before anything has changed.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-upgrade-check
  labels: {{- include "ledgermq.labels" (list . "upgrade-check") | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    # A failed Job stays, because its log names the missing member.
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{ merge (include "ledgermq.selector" (list . "upgrade-check") | fromYaml) .Values.podLabels | toJson }}
    spec:
      {{- include "ledgermq.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: check
          {{- include "ledgermq.container" . | nindent 10 }}
          args: [admin, health, --all-members, --wait, {{ int .Values.rollout.waitSeconds }}s]
          env:
            - name: NAMESRV_ADDR
              value: {{ $name }}-namesrv.{{ include "ledgermq.domain" . }}:9876
            {{- include "ledgermq.toolVariables" . | nindent 12 }}
          resources: {{ toJson .Values.namesrv.resources }}
          volumeMounts:
            - { name: secrets, mountPath: /etc/ledgermq-secrets, readOnly: true }
      volumes:
        {{- include "ledgermq.secretsVolume" (list . "password" "ca.crt") | nindent 8 }}
{{- end }}
