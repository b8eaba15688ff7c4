{{- define "kvorum.labels" -}}
{app.kubernetes.io/name: kvorum, app.kubernetes.io/instance: {{ .Release.Name | quote }}}
{{- end }}

{{- /* kvorum.toml without the member list. Parentheses guard the values that `--reuse-values` may lack. */}}
{{- define "kvorum.config" -}}
bootstrap-secret-file = "/etc/kvorum/bootstrap-secret"
{{- if not (regexMatch "(?m)^\\s*\"?tls-san\\b" .Values.config) }}
{{- $service := printf "%s.%s" .Release.Name .Release.Namespace }}
tls-san = "{{ .Release.Name }},{{ $service }},{{ $service }}.svc,{{ $service }}.svc.{{ .Values.clusterDomain }}"
{{- end }}
{{- with (.Values.backup).target }}
backup-target = {{ quote . }}
{{- end }}
{{ .Values.config }}
{{- end }}

{{- /* The fields that the pods of the members and of a restore share. */}}
{{- define "kvorum.pod" -}}
automountServiceAccountToken: false
# Otherwise a service can add KVORUM_* variables, which kvorum would warn about.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}

{{- /* The same for their containers. It ends with the list of mounts. */}}
{{- define "kvorum.container" -}}
image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
env:
  - {name: KVORUM_CONFIG, value: /etc/kvorum/kvorum.toml}
  # A subdirectory, because the top of a volume belongs to root.
  - {name: KVORUM_DATA_DIR, value: /var/lib/kvorum/data}
  {{- if (.Values.backup).ca }}
  - {name: AWS_CA_BUNDLE, value: /etc/kvorum/s3-ca.crt}
  {{- end }}
{{- with (.Values.backup).credentialsSecret }}
envFrom:
  - secretRef: {name: {{ quote . }}}
{{- end }}
resources: {{ toJson .Values.resources }}
securityContext:
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
  readOnlyRootFilesystem: true
volumeMounts:
  - {name: data, mountPath: /var/lib/kvorum}
  - {name: config, mountPath: /etc/kvorum, readOnly: true}
{{- end }}

{{- define "kvorum.configVolume" -}}
# One volume, so that a new member list also replaces the secret's file, which makes kvorum reload both.
- name: config
  projected:
    defaultMode: 0440
    sources:
      - configMap:
          name: {{ .Release.Name }}
      - secret:
          name: {{ .Values.existingSecret | default .Release.Name }}
{{- end }}
