apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "kvorum.labels" . }}
spec:
  serviceName: {{ .Release.Name }}
  replicas: {{ if .Values.stopped }}0{{ else }}{{ .Values.replicas }}{{ end }}
  # The cluster forms only once all pods are running.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ include "kvorum.labels" . }}
  template:
    metadata:
      labels: {{ include "kvorum.labels" . }}
      annotations:
        # Not the member list: a rolling update would wait for new pods, which the old ones do not admit yet.
        checksum/config: {{ include "kvorum.config" . | sha256sum }}
    spec:
      {{- include "kvorum.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: 90
      {{- if .Values.antiAffinity }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ include "kvorum.labels" . }}
      {{- end }}
      containers:
        - name: kvorum
          {{- include "kvorum.container" . | nindent 10 }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
          # There is no liveness probe: a pod may have to wait for the others indefinitely.
          # A read passes at the quota, so the rollout that raises it can proceed.
          readinessProbe:
            exec:
              command: [kvorum, get, health]
            timeoutSeconds: 6
      volumes:
        {{- include "kvorum.configVolume" . | nindent 8 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
