# Number of nodes: 1, or at least 3. An upgrade that lowers it first moves the data of the surplus nodes
# and removes them from the cluster, so give it a sufficient --timeout. `kubectl scale` does not.
replicas: 3

image:
  # The chart of a release names that release's image. Otherwise build one from cmd/trivium/deploy/docker/Dockerfile.
  repository: trivium
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Generated secrets are kept across upgrades. `helm template` and Argo CD cannot read them and would
# generate new ones on every run, so set existingSecret under admin, cluster and serviceMonitor there.
admin:
  user: admin
  # A Secret with the key "password". If empty, the chart generates one at install.
  existingSecret: ""

cluster:
  # A Secret with ca.pem, N.pem and N-key.pem for each node, from `trivium cluster certs`.
  # If empty, the chart generates one at install. A pod reads its certificate only when it starts.
  existingSecret: ""
  domain: cluster.local

tls:
  # A kubernetes.io/tls Secret. It enables the TLS listeners on 5671, 8883, 9093 and 15671.
  existingSecret: ""
  # Turn all plain listeners off. To turn off one, set for example config.amqp.listen to off.
  only: false

stomp:
  # Serve STOMP on 61613 and over WebSocket on 15674. With tls.existingSecret, 61614 and 15673 do the same with TLS.
  enabled: false
  # The web pages that may connect, such as https://app.example.com.
  origins: []

# Definitions that are imported at startup. Set one of the two.
definitions:
  # The file's text, as from --set-file definitions.json=FILE. A change restarts the pods.
  json: ""
  # A Secret with the key "definitions.json".
  existingSecret: ""

zones:
  # Spread the pods over availability zones, and tell each node its zone.
  enabled: false
  # The field of a pod that has its zone. The default is the label topology.kubernetes.io/zone,
  # which Kubernetes 1.35 and later copy from the pod's node.
  fieldPath: ""

objectStore:
  # An existing S3 bucket. Other settings, such as path_style, go under config.object_store.
  bucket: ""
  prefix: ""
  region: ""
  # The URL of a server other than Amazon S3.
  endpoint: ""
  # A Secret with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Leave it empty to use a role.
  existingSecret: ""

# An existing ServiceAccount, such as one with an IAM role for the bucket.
serviceAccountName: ""

backup:
  # The time between backups to the bucket, such as 6h. Empty means no schedule.
  interval: ""
  keep: 7

tieredStorage:
  # Keep history in the bucket, and only recent messages on the volumes.
  enabled: false
  localRetention: 24h

restore:
  # A backup in the bucket, such as CLUSTER/latest, that fills an empty volume. It needs replicas: 1;
  # see docs/guides/backup.md.
  backup: ""
  # Restores a backup that lacks segments.
  acceptLoss: false

# Sections of trivium.yaml. They override the chart's defaults.
config:
  log:
    format: json

service:
  # LoadBalancer and NodePort expose every listener that is on: AMQP, MQTT, Kafka, STOMP, and the HTTP API with the console
  # and the metrics. The plain listeners are among them, and carry passwords unencrypted, unless tls.only is set.
  # To expose only some ports, keep ClusterIP and add a Service of your own.
  # Kafka clients outside Kubernetes also need externalKafka.
  type: ClusterIP
  annotations: {}

# One Service for each node, for Kafka clients outside Kubernetes. It leads to a listener of its own, which
# uses TLS if the Kafka TLS listener is on. Clients inside keep using the addresses of the pods.
externalKafka:
  # The host:port at which clients reach node {id}, such as "kafka-{id}.example.com:9093" or,
  # for NodePort, "k8s.example.com:3009{id}".
  address: ""
  # These Services expose only that Kafka listener. Without TLS, it carries passwords and records unencrypted.
  type: LoadBalancer
  # {id} is replaced in these too.
  annotations: {}

# An Ingress for the console and the HTTP API. To see the addresses of its clients, set
# config.proxy.trusted to the controller's network and config.proxy.header to x-forwarded-for.
ingress:
  host: ""
  className: ""
  # A kubernetes.io/tls Secret for the host.
  tlsSecret: ""
  annotations: {}

networkPolicy:
  # Only the nodes may then connect to the cluster port.
  enabled: false
  # The NetworkPolicy peers that may connect to AMQP, MQTT, Kafka and STOMP. Empty allows all.
  clients: []
  # The same for the HTTP ports. Include Prometheus and the Ingress controller.
  http: []

# A ServiceMonitor for the Prometheus Operator.
serviceMonitor:
  enabled: false
  labels: {}
  interval: 30s
  # Also scrape the metrics of queues, exchanges and consumer groups, which need a login. So do
  # the node's metrics of tenants, which are left out if this is false and existingSecret is empty.
  perObject: true
  # A Secret with the keys "username" and "password" of a user with the monitoring tag. If empty,
  # the chart adds the user trivium-monitoring to the definitions.
  existingSecret: ""
  # Used if only HTTPS is on. Without serverName, the certificate must name the Service, NAME.NAMESPACE.svc.
  tlsConfig: {}

persistence:
  size: 20Gi
  storageClass: ""

resources:
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 2Gi}

# On OpenShift, which assigns the IDs, set runAsUser and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

# For all containers.
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

podAnnotations: {}
extraEnv: []
# For files that config names, such as client_ca.file.
extraVolumes: []
extraVolumeMounts: []
nodeSelector: {}
tolerations: []
# Defaults to spreading pods across hosts where possible.
affinity: {}
