apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "ostler.fullname" . }}
  labels:
    {{- include "ostler.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "ostler.fullname" . }}-headless
  # A new ensemble begins when all its servers are up.
  podManagementPolicy: Parallel
  # A server that comes back goes on with its data.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      {{- include "ostler.selector" . | nindent 6 }}
      app.kubernetes.io/component: server
  template:
    metadata:
      labels:
        {{- include "ostler.selector" . | nindent 8 }}
        app.kubernetes.io/component: server
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        # New settings restart the servers, one after the other. A new number of servers does not.
        checksum/settings: {{ include "ostler.settings" . | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "ostler.fullname" . }}
      automountServiceAccountToken: {{ .Values.scaling.enabled }}
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      securityContext:
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      containers:
        - name: ostler
          image: {{ include "ostler.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command:
            - sh
            - -ec
            - |
              # The number of a server is the ordinal of its pod, and one.
              server=$((${POD_NAME##*-} + 1))
              zone=$POD_ZONE
              umask 077
              {
                {{- range $ordinal, $own := .Values.servers }}
                {{- with $own.availabilityZone }}
                if [ "$server" = {{ add1 $ordinal }} ]; then zone={{ . }}; fi
                {{- end }}
                {{- if hasKey $own "leaderPriority" }}
                if [ "$server" = {{ add1 $ordinal }} ]; then echo ostler.leaderPriority={{ int64 $own.leaderPriority }}; fi
                {{- end }}
                {{- end }}
                if [ -n "$zone" ]; then echo "ostler.availabilityZone=$zone"; fi
                while IFS= read -r line; do printf '%s\n' "$line"; done </etc/ostler/zoo.cfg
                ostler super-user "$SUPER_USER_FILE"
                ostler kubernetes servers --ports ':2888:3888{{ if include "ostler.plain" . }};2181{{ end }}' {{ if .Values.scaling.enabled }}--keep /data/servers{{ else }}--pods {{ .Values.replicas }}{{ end }}
              } >/conf/zoo.cfg
              {{- if .Values.scaling.enabled }}
              ostler kubernetes follow --auth-file "$SUPER_USER_FILE" &
              {{- end }}
              exec ostler serve /conf/zoo.cfg --id "$server" --log-format {{ .Values.log.format }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # Kubernetes 1.35 and later copy this label from the node. Without it the variable is empty.
            - name: POD_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            - name: POD_SERVICE
              value: {{ include "ostler.domain" . }}
            - name: SUPER_USER_FILE
              value: {{ if .Values.superUser.secret }}/super-user/super.txt{{ else }}/conf/super.txt{{ end }}
            - name: TMPDIR
              value: /scratch
            - name: OSTLER_LOG
              value: {{ .Values.log.level | quote }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with .Values.backup.secret }}
          envFrom:
            - secretRef:
                name: {{ . | quote }}
          {{- end }}
          ports:
            {{- if include "ostler.plain" . }}
            - name: client
              containerPort: 2181
            {{- end }}
            {{- if .Values.tls.client.secret }}
            - name: secure-client
              containerPort: 2281
            {{- end }}
            - name: quorum
              containerPort: 2888
            - name: admin
              containerPort: 8080
          livenessProbe:
            httpGet:
              path: /livez
              port: admin
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          readinessProbe:
            httpGet:
              path: /readyz?include=voter
              port: admin
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
          {{- if .Values.scaling.enabled }}
          lifecycle:
            preStop:
              exec:
                # Returns at once unless the pod was scaled away.
                command: [ostler, kubernetes, leave, --timeout, {{ sub .Values.terminationGracePeriodSeconds 30 | quote }}]
          {{- end }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            {{- include "ostler.securityContext" . | nindent 12 }}
          volumeMounts:
            - name: data
              mountPath: /data
            - name: settings
              mountPath: /etc/ostler
              readOnly: true
            - name: conf
              mountPath: /conf
            - name: scratch
              mountPath: /scratch
            {{- if include "ostler.quorumSecret" . }}
            - name: quorum
              mountPath: /quorum
              readOnly: true
            {{- end }}
            {{- if .Values.superUser.secret }}
            - name: super-user
              mountPath: /super-user
              readOnly: true
            {{- end }}
            {{- if .Values.tls.client.secret }}
            - name: tls-client
              mountPath: /tls/client
              readOnly: true
            {{- end }}
            {{- if .Values.tls.quorum.secret }}
            - name: tls-quorum
              mountPath: /tls/quorum
              readOnly: true
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: settings
          configMap:
            name: {{ include "ostler.fullname" . }}
        # reconfig and `kubernetes follow` keep the server lines up to date here.
        - name: conf
          emptyDir:
            sizeLimit: 16Mi
        # `ostler snapshot` downloads backups here.
        - name: scratch
          emptyDir: {}
        {{- with include "ostler.quorumSecret" . }}
        - name: quorum
          secret:
            secretName: {{ . | quote }}
            defaultMode: 0440
        {{- end }}
        {{- with .Values.superUser.secret }}
        - name: super-user
          secret:
            secretName: {{ . | quote }}
            defaultMode: 0440
        {{- end }}
        {{- with .Values.tls.client.secret }}
        - name: tls-client
          secret:
            secretName: {{ . | quote }}
            defaultMode: 0440
        {{- end }}
        {{- with .Values.tls.quorum.secret }}
        - name: tls-quorum
          secret:
            secretName: {{ . | quote }}
            defaultMode: 0440
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity:
        {{- if .Values.affinity }}
        {{- toYaml .Values.affinity | nindent 8 }}
        {{- else }}
        # A node that fails takes one server with it, wherever there are enough nodes.
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "ostler.selector" . | nindent 20 }}
                    app.kubernetes.io/component: server
        {{- end }}
      topologySpreadConstraints:
        {{- if .Values.topologySpreadConstraints }}
        {{- toYaml .Values.topologySpreadConstraints | nindent 8 }}
        {{- else }}
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "ostler.selector" . | nindent 14 }}
              app.kubernetes.io/component: server
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
