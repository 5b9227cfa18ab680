{{- define "moon.name" -}}
{{ ternary .Release.Name (printf "%s-moon" .Release.Name) (contains "moon" .Release.Name) | trunc 50 | trimSuffix "-" }}
{{- end }}

{{- define "moon.selector" -}}
app.kubernetes.io/name: moon
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "moon.labels" -}}
{{ include "moon.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
{{- end }}

{{- define "moon.pods" -}}
{{ ternary (mul .Values.cluster.primaries (add1 .Values.cluster.replicas)) 1 .Values.cluster.enabled }}
{{- end }}

{{- define "moon.secret" -}}
{{ .Values.auth.existingSecret | default (include "moon.name" .) }}
{{- end }}

{{/* A name that the certificate of every pod covers, for who connects by IP address. */}}
{{- define "moon.tlsName" -}}
{{ include "moon.name" . }}-0.{{ include "moon.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "moon.tlsOptions" -}}
{{ if .Values.tls.existingSecret }} --cacert=/etc/moon-tls/ca.crt --cert=/etc/moon-tls/tls.crt --key=/etc/moon-tls/tls.key --sni={{ include "moon.tlsName" . }}{{ end }}
{{- end }}
