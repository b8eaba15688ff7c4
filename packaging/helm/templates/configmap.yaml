apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "kvorum.labels" . }}
data:
  kvorum.toml: |
    members = [
    {{- range until (int .Values.replicas) }}
      "{{ $.Release.Name }}-{{ . }}.{{ $.Release.Name }}.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}",
    {{- end }}
    ]
    bootstrap-secret-file = "/etc/kvorum/bootstrap-secret"
    {{- .Values.config | nindent 4 }}
