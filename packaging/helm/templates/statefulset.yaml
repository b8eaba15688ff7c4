apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "kvorum.labels" . }}
spec:
  serviceName: {{ .Release.Name }}
  replicas: {{ .Values.replicas }}
  # The cluster forms only once all pods are running.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ include "kvorum.labels" . }}
  template:
    metadata:
      labels: {{ include "kvorum.labels" . }}
      annotations:
        # Not the member list: a rolling update would wait for new pods, which the old ones do not admit yet.
        checksum/config: {{ .Values.config | sha256sum }}
    spec:
      automountServiceAccountToken: false
      # Otherwise a service can add KVORUM_* variables, which kvorum would read as settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 90
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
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
          image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
          env:
            - {name: KVORUM_CONFIG, value: /etc/kvorum/kvorum.toml}
            # A subdirectory, because the top of a volume belongs to root.
            - {name: KVORUM_DATA_DIR, value: /var/lib/kvorum/data}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
          # There is no liveness probe: a pod may have to wait for the others indefinitely.
          readinessProbe:
            exec:
              command: [kvorum, ctl, endpoint, health]
            timeoutSeconds: 6
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            readOnlyRootFilesystem: true
          volumeMounts:
            - {name: data, mountPath: /var/lib/kvorum}
            - {name: config, mountPath: /etc/kvorum, readOnly: true}
      volumes:
        # One volume, so that a new member list also replaces the secret's file, which makes kvorum reload both.
        - name: config
          projected:
            defaultMode: 0440
            sources:
              - configMap:
                  name: {{ .Release.Name }}
              - secret:
                  name: {{ .Values.existingSecret | default .Release.Name }}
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
