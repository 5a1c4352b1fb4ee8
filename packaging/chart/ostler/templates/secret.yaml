{{- if and (include "ostler.quorumSecret" .) (not .Values.quorum.secret) }}
{{- $name := include "ostler.quorumSecret" . }}
{{- $present := dig "data" "quorum-secret" "" (lookup "v1" "Secret" .Release.Namespace $name) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels:
    {{- include "ostler.labels" . | nindent 4 }}
# `helm template` cannot look the secret up. Applying another one would lock out each server that restarts.
immutable: true
data:
  quorum-secret: {{ $present | default (randAlphaNum 48 | b64enc) }}
{{- end }}
