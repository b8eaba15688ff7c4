{{- with (.Values.restore).recoveryKeySecret }}
{{- if not $.Values.stopped }}
{{- fail "a restore needs stopped members: set stopped=true first, or clear restore.recoveryKeySecret to start them" }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $.Release.Name }}-restore
  labels: {{ include "kvorum.labels" $ }}
spec:
  backoffLimit: 0
  # The pod lacks the members' labels, so that the Service does not select it.
  template:
    spec:
      {{- include "kvorum.pod" $ | nindent 6 }}
      # It restores the first member, which finds its entry in the member list by this name.
      hostname: {{ $.Release.Name }}-0
      restartPolicy: Never
      containers:
        - name: restore
          args:
            - restore
            - --recovery-key=/etc/kvorum-recovery/recovery.key
            - --replace-files
            {{- range $.Values.restore.args }}
            - {{ quote . }}
            {{- end }}
          {{- include "kvorum.container" $ | nindent 10 }}
            - {name: recovery-key, mountPath: /etc/kvorum-recovery, readOnly: true}
      volumes:
        {{- include "kvorum.configVolume" $ | nindent 8 }}
        - name: data
          persistentVolumeClaim: {claimName: data-{{ $.Release.Name }}-0}
        - name: recovery-key
          secret: {secretName: {{ quote . }}, defaultMode: 0440}
{{- end }}
