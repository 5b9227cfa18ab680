image:
  repository: moon # build the Dockerfile, and push it to your registry
  tag: "" # empty: the chart's appVersion
  pullPolicy: IfNotPresent
  pullSecrets: [] # [{name: …}]

cluster:
  enabled: true # false: one node
  primaries: 3
  replicas: 1 # replicas of each primary
  mode: any # async, sync or sync-fsync; any: keep what CLUSTER GROUP MODE has set, initially async
  minInSync: 1 # copies that a write needs in the sync modes, including the primary's
  identity: auto # what port 6380 calls itself: standalone or cluster; auto: standalone in a new release, and unchanged by an upgrade
  tagRules: [] # tag rules for a new cluster, such as ["bull:*:"]; change them later with moonctl cluster tag-rules
  replaceAfterSeconds: 300
  zoneFromPodLabel: auto # auto, true or false; Kubernetes 1.35 and later copies each node's zone label to its pods
  shrinkTimeout: 1h # time for moving the data off pods that are removed; give helm a --timeout as long

auth:
  enabled: true # false: any client that reaches the pods has all rights
  password: "" # random at the first install, and kept afterwards
  existingSecret: "" # the name of a Secret with the key `password`
  aclSecret: "" # the name of a Secret with the key `users.acl`, an ACL file with further users

encryption:
  existingSecret: "" # the name of a Secret with the key `keys`, a key file, turns encryption at rest on

tls:
  # A secret with tls.crt, tls.key and ca.crt turns TLS on for clients, nodes and the admin port. The certificate must be
  # good for servers and clients, and name *.RELEASE-headless.NAMESPACE.svc.cluster.local and the service.
  existingSecret: ""
  clientCertificates: false

shards: 0 # 0: one for each CPU that the pod may use
maxmemory: 1500mb # keep it under 80 % of the memory limit
config: "" # more lines of moon.conf
resources:
  requests: {cpu: 500m, memory: 2Gi}
  limits: {memory: 2Gi}

persistence:
  enabled: true
  size: 8Gi
  storageClass: "" # empty: the default class

backup:
  # With a URL, one more pod runs `moonctl backup run`: it makes backups on a schedule and archives the WAL between them.
  url: "" # s3://bucket/prefix, or /backup with existingClaim
  declared: false # true: the nodes run that themselves instead, to S3, and a standby takes it over
  existingSecret: "" # its keys become the environment: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION, AWS_ENDPOINT_URL
  existingClaim: "" # a PersistentVolumeClaim, which is mounted at /backup
  every: 1d
  interval: 5s
  keep: 7d
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 2560Mi} # a trial restore loads one group: keep this above 1.5 times maxmemory

standby:
  source: "" # redis[s]://host:port of a site, whose standby this release is. Clear it after a cutover
  existingSecret: "" # a Secret whose key `password` is that of the source

admin:
  hosts: [] # more names by which the console is reached, such as that of an Ingress

metrics:
  login: false # true: scrapers need a user; the ServiceMonitor then takes it from scrapeSecret
  scrapeSecret: "" # the name of a Secret with the keys `username` and `password`
  serviceMonitor: false
  rules: false # a PrometheusRule with files/alerts.yaml
  dashboard: false # a ConfigMap with files/dashboard.json, for Grafana's sidecar
  labels: {} # labels by which your Prometheus selects the ServiceMonitor and the PrometheusRule

serviceAccountName: "" # an existing account for all pods, such as one that may write to the backups' bucket
networkPolicy: true # only Moon's pods reach the cluster bus
terminationGracePeriodSeconds: 120
clusterDomain: cluster.local
podAnnotations: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
nodeSelector: {}
tolerations: []
affinity: {} # unless given, pods prefer different machines
