{{- if not .Values.existingSecret }}
{{- $installed := lookup "v1" "Secret" .Release.Namespace .Release.Name }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "kvorum.labels" . }}
  annotations:
    # The volumes outlive the release too.
    helm.sh/resource-policy: keep
data:
  bootstrap-secret: {{ dig "data" "bootstrap-secret" (randBytes 32 | sha256sum | b64enc) $installed }}
{{- end }}
