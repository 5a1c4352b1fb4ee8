# What the chart in packaging/chart prints for the release "ostler" in the namespace "default". Do not edit: see README.md.
---
# Source: ostler/templates/networkpolicy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: ostler
  labels:
    app.kubernetes.io/name: "ostler"
    app.kubernetes.io/instance: "ostler"
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: ostler-0.8.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: "ostler"
      app.kubernetes.io/instance: "ostler"
      app.kubernetes.io/component: server
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: client
    # The other servers. The kubelet may always ask the pods of its node.
    - ports:
        - port: quorum
        - port: admin
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: "ostler"
              app.kubernetes.io/instance: "ostler"
              app.kubernetes.io/component: server
    - ports:
        - port: admin
      from:
        - podSelector: {}
---
# Source: ostler/templates/poddisruptionbudget.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ostler
  labels:
    app.kubernetes.io/name: "ostler"
    app.kubernetes.io/instance: "ostler"
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: ostler-0.8.0
spec:
  maxUnavailable: 1
  # A server that does not serve is no loss.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: "ostler"
      app.kubernetes.io/instance: "ostler"
      app.kubernetes.io/component: server
---
# Source: ostler/templates/access.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: ostler
  labels:
    app.kubernetes.io/name: "ostler"
    app.kubernetes.io/instance: "ostler"
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: ostler-0.8.0
automountServiceAccountToken: false
---
# Source: ostler/templates/configmap.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: ostler
  labels:
    app.kubernetes.io/name: "ostler"
    app.kubernetes.io/instance: "ostler"
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: ostler-0.8.0
data:
  # Each pod adds the lines of all servers, and its super user.
  zoo.cfg: |
    dataDir=/data
    # The kubelet and Prometheus ask from other addresses.
    admin.serverAddress=0.0.0.0
    # The address of a pod changes.
    quorumListenOnAllIPs=true
    reconfigEnabled=true
    standaloneEnabled=false
    autopurge.purgeInterval=1
    quorum.secretFile=/quorum/quorum-secret
---
# Source: ostler/templates/access.yaml
# The servers look how many pods there shall be, and can do nothing else.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ostler
  labels:
    app.kubernetes.io/name: "ostler"
    app.kubernetes.io/instance: "ostler"
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: ostler-0.8.0
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [ostler]
    verbs: [get]
---
# Source: ostler/templates/access.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: ostler
  labels:
    app.kubernetes.io/name: "ostler"
    app.kubernetes.io/instance: "ostler"
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: ostler-0.8.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: ostler
subjects:
  - kind: ServiceAccount
    name: ostler
    namespace: "default"
---
# Source: ostler/templates/services.yaml
# For clients: servers that are ready.
apiVersion: v1
kind: Service
metadata:
  name: ostler
  labels:
    app.kubernetes.io/name: "ostler"
    app.kubernetes.io/instance: "ostler"
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: ostler-0.8.0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: "ostler"
    app.kubernetes.io/instance: "ostler"
    app.kubernetes.io/component: server
  ports:
    - name: client
      port: 2181
      targetPort: client
---
# Source: ostler/templates/services.yaml
# For the servers, which must find each other before they are ready, and for Prometheus.
apiVersion: v1
kind: Service
metadata:
  name: ostler-headless
  labels:
    app.kubernetes.io/name: "ostler"
    app.kubernetes.io/instance: "ostler"
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: ostler-0.8.0
    app.kubernetes.io/component: servers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: "ostler"
    app.kubernetes.io/instance: "ostler"
    app.kubernetes.io/component: server
  ports:
    - name: client
      port: 2181
      targetPort: client
    - name: quorum
      port: 2888
      targetPort: quorum
    - name: admin
      port: 8080
      targetPort: admin
---
# Source: ostler/templates/statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ostler
  labels:
    app.kubernetes.io/name: "ostler"
    app.kubernetes.io/instance: "ostler"
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: ostler-0.8.0
spec:
  replicas: 3
  serviceName: ostler-headless
  # A new ensemble begins when all its servers are up.
  podManagementPolicy: Parallel
  # A server that comes back goes on with its data.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: "ostler"
      app.kubernetes.io/instance: "ostler"
      app.kubernetes.io/component: server
  template:
    metadata:
      labels:
        app.kubernetes.io/name: "ostler"
        app.kubernetes.io/instance: "ostler"
        app.kubernetes.io/component: server
      annotations:
        # New settings restart the servers, one after the other. A new number of servers does not.
        checksum/settings: fb7eeb0e25c4070e1dd3df4fe00ccaad7fb6eeeeaee2f1f8dd4f0bdfc5c3a941
    spec:
      serviceAccountName: ostler
      automountServiceAccountToken: true
      enableServiceLinks: false
      terminationGracePeriodSeconds: 300
      securityContext:
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 1000
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: ostler
          image: "ostler:0.8.0"
          imagePullPolicy: IfNotPresent
          command:
            - sh
            - -ec
            - |
              # The number of a server is the ordinal of its pod, and one.
              server=$((${POD_NAME##*-} + 1))
              zone=$POD_ZONE
              umask 077
              {
                if [ -n "$zone" ]; then echo "ostler.availabilityZone=$zone"; fi
                while IFS= read -r line; do printf '%s\n' "$line"; done </etc/ostler/zoo.cfg
                ostler super-user "$SUPER_USER_FILE"
                ostler kubernetes servers --ports ':2888:3888;2181' --keep /data/servers
              } >/conf/zoo.cfg
              ostler kubernetes follow --auth-file "$SUPER_USER_FILE" &
              exec ostler serve /conf/zoo.cfg --id "$server" --log-format text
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
              value: ostler-headless.default.svc
            - name: SUPER_USER_FILE
              value: /conf/super.txt
            - name: TMPDIR
              value: /scratch
            - name: OSTLER_LOG
              value: "info"
          ports:
            - name: client
              containerPort: 2181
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
          lifecycle:
            preStop:
              exec:
                # Returns at once unless the pod was scaled away.
                command: [ostler, kubernetes, leave, --timeout, "270"]
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 100m
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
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
            - name: quorum
              mountPath: /quorum
              readOnly: true
      volumes:
        - name: settings
          configMap:
            name: ostler
        # reconfig and `kubernetes follow` keep the server lines up to date here.
        - name: conf
          emptyDir:
            sizeLimit: 16Mi
        # `ostler snapshot` downloads backups here.
        - name: scratch
          emptyDir: {}
        - name: quorum
          secret:
            secretName: "ostler-quorum"
            defaultMode: 0440
      affinity:
        # A node that fails takes one server with it, wherever there are enough nodes.
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: "ostler"
                    app.kubernetes.io/instance: "ostler"
                    app.kubernetes.io/component: server
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "ostler"
              app.kubernetes.io/instance: "ostler"
              app.kubernetes.io/component: server
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
