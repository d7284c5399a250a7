# No image is published: build and push your own. Both values are required.
image:
  repository: ""
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: [] # names of Secrets

replicas: 3

# Required: the text of the sidecars' configuration file, as in --set-file config=ringside.yaml. It must have
# admin.listen "0.0.0.0:6381", and no section postgres.
config: ""

# The section postgres that the chart adds to that file. It sets listen and tls itself.
postgres:
  users: [] # required, such as { name: app, password: "file:/run/secrets/ringside/app-password" }

# An existing Secret. Each of its keys is a file in /run/secrets/ringside.
secret: ringside

# Required: an existing Secret of type kubernetes.io/tls, with a certificate for the name of the Service.
tlsSecret: ""

gossip:
  # The headless Service that gossip.join names, with any namePrefix of your kustomization. It selects these pods and
  # the sidecars' by one label.
  service: ringside-gossip
  # The Kustomize component creates it. Set this if no application in the namespace uses the component.
  createService: false

service:
  port: 6432
  annotations: {}

# How long a pod that is deleted goes on taking clients, until the Service has dropped it on every node.
shutdownDelaySeconds: 10

# The process uses as many CPUs as it requests, rounded up.
resources:
  requests: { cpu: "2", memory: 1Gi }
  limits: { memory: 1Gi }
goMemLimit: 800MiB # keep it at four fifths of the memory limit

podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

serviceAccountName: "" # an existing one, as for a cloud's workload identity
automountServiceAccountToken: false # ringside does not use the API; another container may

podLabels: {}
podAnnotations: {} # if you list volumes as safe to evict for the cluster autoscaler, include state

# These go into the pod as they are written. The first three are for the container ringside.
env: [] # the chart sets GOMEMLIMIT from goMemLimit, GOMAXPROCS from resources, and GOSSIP_SERVICE from gossip
envFrom: []
extraVolumeMounts: [] # such as the authority of a managed server's certificate
extraVolumes: []
initContainers: [] # a database proxy belongs here, with restartPolicy: Always, so that it outlasts ringside
extraContainers: []

nodeSelector: {}
tolerations: []
priorityClassName: ""
topologySpreadConstraints: []
affinity: {} # empty: the pods prefer different nodes and zones

podMonitor: # needs the Prometheus Operator
  enabled: false
  tokenKey: metrics-token # the key of the Secret that admin.metrics_token names
  labels: {} # those that your Prometheus selects PodMonitors by

networkPolicy: # of incoming traffic. Gossip is allowed from the pods of the headless Service
  enabled: false
  sqlFrom:
    - podSelector:
        matchLabels: { ringside.example/sidecar: "true" }
  adminFrom:
    - namespaceSelector:
        matchLabels: { kubernetes.io/metadata.name: monitoring }
