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

{{/* A host name that the certificate of every pod covers, for clients that connect by IP address. */}}
{{- define "moon.tlsName" -}}
{{ include "moon.name" . }}-0.{{ include "moon.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "moon.tlsOptions" -}}
{{ if .Values.tls.existingSecret }} --cacert=/etc/moon-tls/ca.crt --cert=/etc/moon-tls/tls.crt --key=/etc/moon-tls/tls.key --sni={{ include "moon.tlsName" . }}{{ end }}
{{- end }}

{{/* The cluster's shape, as name-value pairs. The defaults are repeated here for `helm upgrade --reuse-values` from a chart without them. */}}
{{- define "moon.shape" -}}
{{- with .Values.cluster -}}
primaries {{ int .primaries }} replicas {{ int .replicas }} mode {{ dig "mode" "any" . }} min-in-sync {{ dig "minInSync" 1 . | int }} replace-after {{ dig "replaceAfterSeconds" 300 . | int }}
{{- end }}
{{- end }}

{{/* The pods that the release has now. Tools that only run `helm template` see none. */}}
{{- define "moon.presentPods" -}}
{{ lookup "apps/v1" "StatefulSet" .Release.Namespace (include "moon.name" .) | dig "spec" "replicas" 0 }}
{{- end }}

{{/* What the proxy port calls itself. With auto, a new release says standalone and an upgraded one keeps its answer. */}}
{{- define "moon.identity" -}}
{{- $given := dig "identity" "auto" .Values.cluster -}}
{{- $before := lookup "v1" "ConfigMap" .Release.Namespace (include "moon.name" .) | dig "data" "moon.conf" "" -}}
{{ ternary (ternary "standalone" "cluster" (or .Release.IsInstall (contains "cluster-proxy-identity standalone" $before))) $given (eq $given "auto") }}
{{- end }}

{{/* The password from the values or from the existing Secret. A generated one is left out, because it never changes. */}}
{{- define "moon.givenPassword" -}}
{{- if .Values.auth.existingSecret -}}
{{ lookup "v1" "Secret" .Release.Namespace .Values.auth.existingSecret | dig "data" "password" "" }}
{{- else -}}
{{ .Values.auth.password | default "" }}
{{- end }}
{{- end }}

{{- define "moon.refuseLosses" -}}
{{- $pods := include "moon.pods" . | int -}}
{{- with .Values.cluster -}}
{{- if and (not .enabled) (gt (include "moon.presentPods" $ | int) 1) -}}
{{ fail "cluster.enabled=false would drop the data of all pods but one: install a second release and move the data there" }}
{{- end -}}
{{- if and .enabled (not $.Values.persistence.enabled) (or (eq (int .replicas) 0) (lt $pods 3)) -}}
{{ fail "without volumes, the restart of one pod would end this cluster: set persistence.enabled=true, or give it cluster.replicas of 1 or more and at least three pods" }}
{{- end -}}
{{- $least := dig "minInSync" 1 . | int -}}
{{- if and .enabled (gt $least 1) (or (gt $least (add1 .replicas | int)) (not (hasPrefix "sync" (dig "mode" "any" .)))) -}}
{{ fail "cluster.minInSync above 1 needs cluster.mode sync or sync-fsync, and is at most cluster.replicas + 1" }}
{{- end -}}
{{- end -}}
{{- end }}

{{/* The Secrets that are mounted at /etc/moon-NAME, as a map from NAME. */}}
{{- define "moon.mounted" -}}
{{- with .Values.tls.existingSecret }}tls: {{ quote . }}{{ end }}
{{ with .Values.auth.aclSecret }}acl: {{ quote . }}{{ end }}
{{ with (.Values.encryption | default dict).existingSecret }}keys: {{ quote . }}{{ end }}
{{- end }}

{{- define "moon.secretMounts" -}}
{{- range $name, $_ := include "moon.mounted" . | fromYaml }}
            - {name: {{ $name }}, mountPath: /etc/moon-{{ $name }}, readOnly: true}
{{- end }}
{{- end }}

{{/* The files belong to root, so they can be closed to others only if the pod has an fsGroup. */}}
{{- define "moon.secretVolumes" -}}
{{- range $name, $secret := include "moon.mounted" . | fromYaml }}
        - {name: {{ $name }}, secret: {secretName: {{ quote $secret }}{{ if ($.Values.podSecurityContext | default dict).fsGroup }}, defaultMode: 288{{ end }}}}
{{- end }}
{{- end }}
