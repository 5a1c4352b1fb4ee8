{{- define "ostler.name" -}}
{{ default .Chart.Name .Values.nameOverride | trunc 52 | trimSuffix "-" }}
{{- end }}

{{/* Pods have names of 63 characters at most, with the ordinal; services too, with "-headless". */}}
{{- define "ostler.fullname" -}}
{{- $name := default .Chart.Name .Values.nameOverride -}}
{{- if .Values.fullnameOverride -}}
{{ .Values.fullnameOverride | trunc 52 | trimSuffix "-" }}
{{- else if contains $name .Release.Name -}}
{{ .Release.Name | trunc 52 | trimSuffix "-" }}
{{- else -}}
{{ printf "%s-%s" .Release.Name $name | trunc 52 | trimSuffix "-" }}
{{- end -}}
{{- end }}

{{- define "ostler.selector" -}}
app.kubernetes.io/name: {{ include "ostler.name" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "ostler.labels" -}}
{{ include "ostler.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{- define "ostler.image" -}}
{{ .Values.image.repository }}:{{ default .Chart.AppVersion .Values.image.tag }}
{{- end }}

{{/* Where the pods are: each has its name before this. */}}
{{- define "ostler.domain" -}}
{{ include "ostler.fullname" . }}-headless.{{ .Release.Namespace }}.svc
{{- end }}

{{/* Whether clients reach the port without TLS. */}}
{{- define "ostler.plain" -}}
{{- if or (not .Values.tls.client.secret) .Values.tls.client.plainPort }}true{{ end -}}
{{- end }}

{{/* The Secret with which the servers authenticate each other. None if extraConfig has another way. */}}
{{- define "ostler.quorumSecret" -}}
{{- if not (regexMatch `(?m)^\s*quorum\.(secretFile|auth\.serverRequireSasl\s*=\s*true)` .Values.extraConfig) -}}
{{ .Values.quorum.secret | default (printf "%s-quorum" (include "ostler.fullname" .)) }}
{{- end -}}
{{- end }}

{{/* All of zoo.cfg but the servers and the super user. */}}
{{- define "ostler.settings" -}}
dataDir=/data
# The kubelet and Prometheus ask from other addresses.
admin.serverAddress=0.0.0.0
# The address of a pod changes.
quorumListenOnAllIPs=true
reconfigEnabled=true
standaloneEnabled=false
autopurge.purgeInterval=1
{{- if include "ostler.quorumSecret" . }}
quorum.secretFile=/quorum/quorum-secret
{{- end }}
{{- if not (include "ostler.plain" .) }}
clientPort=2181
clientPortAddress=127.0.0.1
{{- end }}
{{- with .Values.tls.client }}
{{- if .secret }}
secureClientPort=2281
ssl.keyStore.location=/tls/client/tls.crt
ssl.clientAuth={{ .clientAuth }}
{{- if ne .clientAuth "none" }}
ssl.trustStore.location=/tls/client/ca.crt
{{- end }}
{{- end }}
{{- end }}
{{- if .Values.tls.quorum.secret }}
sslQuorum=true
ssl.quorum.keyStore.location=/tls/quorum/tls.crt
ssl.quorum.trustStore.location=/tls/quorum/ca.crt
{{- end }}
{{- with .Values.backup.to }}
ostler.backup.to={{ . }}
{{- end }}
{{- with .Values.extraConfig }}
{{ trim . }}
{{- end }}
{{- end }}

{{- define "ostler.securityContext" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities:
  drop: [ALL]
{{- end }}
