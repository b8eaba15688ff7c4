{{- define "kvorum.labels" -}}
{app.kubernetes.io/name: kvorum, app.kubernetes.io/instance: {{ .Release.Name | quote }}}
{{- end }}
