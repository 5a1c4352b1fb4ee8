{{- if .Values.backup.job.enabled }}
{{- $secret := required "backup.job.enabled needs superUser.secret: only the super user may save a snapshot" .Values.superUser.secret }}
{{- $name := include "ostler.fullname" . }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backup
  labels:
    {{- include "ostler.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.backup.job.storageClass }}
  storageClassName: {{ . | quote }}
  {{- end }}
  resources:
    requests:
      storage: {{ .Values.backup.job.size }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  # 52 characters at most.
  name: {{ $name | trunc 45 | trimSuffix "-" }}-backup
  labels:
    {{- include "ostler.labels" . | nindent 4 }}
spec:
  schedule: {{ .Values.backup.job.schedule | quote }}
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 3600
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        metadata:
          labels:
            {{- include "ostler.selector" . | nindent 12 }}
            app.kubernetes.io/component: backup
        spec:
          restartPolicy: Never
          serviceAccountName: {{ $name }}
          automountServiceAccountToken: false
          enableServiceLinks: false
          {{- with .Values.image.pullSecrets }}
          imagePullSecrets:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext:
            {{- toYaml .Values.podSecurityContext | nindent 12 }}
          {{- with .Values.nodeSelector }}
          nodeSelector:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with .Values.tolerations }}
          tolerations:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          containers:
            - name: backup
              image: {{ include "ostler.image" . | quote }}
              imagePullPolicy: {{ .Values.image.pullPolicy }}
              command:
                - sh
                - -ec
                - |
                  {{- if not (include "ostler.plain" .) }}
                  # The servers' own certificate, which must be good for clients too.
                  export OSTLER_CLIENT_CONFIGURATION=/tmp/client.properties
                  {
                    echo zookeeper.client.secure=true
                    echo zookeeper.ssl.trustStore.location=/tls/ca.crt
                    echo zookeeper.ssl.keyStore.location=/tls/tls.crt
                  } >"$OSTLER_CLIENT_CONFIGURATION"
                  {{- end }}
                  # What a job has left that was killed.
                  rm -f /backup/.tmp*
                  ostler snapshot save "/backup/ostler-$(date -u +%Y%m%dT%H%M%SZ).snap" \
                    --server {{ $name }}.{{ .Release.Namespace }}.svc:{{ if include "ostler.plain" . }}2181{{ else }}2281{{ end }} --auth-file /super-user/super.txt
                  # The oldest first, by their names.
                  set -- /backup/ostler-*.snap
                  while [ $# -gt {{ .Values.backup.job.keep }} ]; do
                    rm "$1"
                    shift
                  done
              securityContext:
                {{- include "ostler.securityContext" . | nindent 16 }}
              volumeMounts:
                - name: backup
                  mountPath: /backup
                - name: super-user
                  mountPath: /super-user
                  readOnly: true
                {{- if not (include "ostler.plain" .) }}
                - name: tmp
                  mountPath: /tmp
                - name: tls
                  mountPath: /tls
                  readOnly: true
                {{- end }}
          volumes:
            - name: backup
              persistentVolumeClaim:
                claimName: {{ $name }}-backup
            - name: super-user
              secret:
                secretName: {{ $secret | quote }}
                defaultMode: 0440
            {{- if not (include "ostler.plain" .) }}
            - name: tmp
              emptyDir: {}
            - name: tls
              secret:
                secretName: {{ .Values.tls.client.secret | quote }}
                defaultMode: 0440
            {{- end }}
{{- end }}
