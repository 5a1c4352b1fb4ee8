# README.md explains each value.
replicas: 3

image:
  repository: ostler
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

nameOverride: ""
fullnameOverride: ""

extraConfig: ""
servers: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
log:
  level: info
  format: text

scaling:
  enabled: true

quorum:
  secret: ""

superUser:
  secret: ""

persistence:
  size: 10Gi
  storageClass: ""

resources:
  requests:
    cpu: 100m
    memory: 512Mi
  limits:
    memory: 512Mi

service:
  type: ClusterIP
  annotations: {}

tls:
  client:
    secret: ""
    clientAuth: need
    plainPort: false
  quorum:
    secret: ""

networkPolicy:
  enabled: true
  clients: []
  operators:
    - podSelector: {}

podDisruptionBudget:
  maxUnavailable: 1

monitoring:
  serviceMonitor:
    enabled: false
    interval: 15s
    labels: {}
  rules:
    enabled: false
    labels: {}

backup:
  to: ""
  secret: ""
  job:
    enabled: false
    schedule: "0 2 * * *"
    keep: 7
    size: 10Gi
    storageClass: ""

serviceAccount:
  annotations: {}
podAnnotations: {}
podLabels: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
terminationGracePeriodSeconds: 300
priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {}
topologySpreadConstraints: []
