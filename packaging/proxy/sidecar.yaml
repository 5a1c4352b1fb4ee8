# An application with `ostler proxy` as a sidecar, for the ensemble of packaging/kubernetes/ostler.yaml. See docs/manual/proxy.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: app
spec:
  replicas: 1
  selector:
    matchLabels: {app: app}
  template:
    metadata:
      labels: {app: app}
    spec:
      initContainers:
        # With this restart policy (Kubernetes 1.29), the proxy starts before the application and stops after it.
        - name: ostler-proxy
          restartPolicy: Always
          image: "ostler:0.8.0"
          args: [proxy, --zone, "$(POD_ZONE)", --http, "*:7001", --max-memory, "64", "ostler-headless:2181"]
          env:
            # Kubernetes 1.35 and later copy this label from the node. Without it the variable is empty, and the proxy has no zone.
            - name: POD_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
          ports:
            - {name: proxy-http, containerPort: 7001}
          startupProbe:
            httpGet: {path: /livez, port: proxy-http}
            periodSeconds: 1
            failureThreshold: 30
          livenessProbe:
            httpGet: {path: /livez, port: proxy-http}
          resources:
            requests: {cpu: 50m, memory: 32Mi}
            limits: {memory: 128Mi}
          securityContext:
            runAsNonRoot: true
            runAsUser: 1000
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
      containers:
        # Replace this container by the application. Its connection string is 127.0.0.1:2181.
        - name: app
          image: "ostler:0.8.0"
          args: [shell, "127.0.0.1:2181"]
          stdin: true
          tty: true
