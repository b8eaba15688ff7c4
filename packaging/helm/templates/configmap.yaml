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
    {{- include "kvorum.config" . | nindent 4 }}
  {{- with (.Values.backup).ca }}
  s3-ca.crt: {{ quote . }}
  {{- end }}
