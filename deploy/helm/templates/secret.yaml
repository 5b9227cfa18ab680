{{- if and .Values.auth.enabled (not .Values.auth.existingSecret) -}}
{{- $present := lookup "v1" "Secret" .Release.Namespace (include "moon.name" .) | dig "data" "password" "" -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "moon.name" . }}
  labels: {{- include "moon.labels" . | nindent 4 }}
data:
  password: {{ coalesce (.Values.auth.password | default "" | b64enc) $present (randAlphaNum 32 | b64enc) | quote }}
{{- end }}
