apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "kvorum.labels" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "kvorum.labels" . }}
