apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "ostler.fullname" . }}
  labels:
    {{- include "ostler.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- if .Values.scaling.enabled }}
---
# The servers look how many pods there shall be, and can do nothing else.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "ostler.fullname" . }}
  labels:
    {{- include "ostler.labels" . | nindent 4 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ include "ostler.fullname" . }}]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "ostler.fullname" . }}
  labels:
    {{- include "ostler.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "ostler.fullname" . }}
subjects:
  - kind: ServiceAccount
    name: {{ include "ostler.fullname" . }}
    namespace: {{ .Release.Namespace | quote }}
{{- end }}
