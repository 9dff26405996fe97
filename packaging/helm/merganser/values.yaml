# The cluster's name, as given to `merganser cert ca NAME`.
cluster: merganser

# How many pods run. Changing it is one step of growing or shrinking the cluster: see docs/how-to/kubernetes.md.
nodes: 3

# Whether several pods may run on one host, whose loss can then take every replica of a key. For test clusters.
allowSharedHosts: false

# How many nodes the cluster was installed with; 0 means `nodes`. Set it before you first change `nodes`, and never change it.
# The pods after the founders join by invitation.
founders: 0

# For a cluster of several releases, such as one for each datacenter: the releases that found it, each with the number of nodes
# that it was installed with. It replaces `founders`, and never changes. A release that is not listed joins by invitation.
#   - {release: shop-eu, datacenter: eu, nodes: 3, domain: shop-eu.default.svc.eu.example}
foundingReleases: []

# The datacenter of this release's nodes, which never changes. If empty, that of its entry in `foundingReleases`, or `default`.
datacenter: ""

# Other nodes and clients reach node N at RELEASE-N.DOMAIN. If empty, the domain of the release's entry in `foundingReleases`,
# or RELEASE.NAMESPACE.svc. Before you change it, make the certificates valid for the new names.
domain: ""

# Whether the nodes listen on IPv6. Set it if the pods' primary addresses are IPv6, or else their probes are refused.
ipv6: false

# The name of a Secret whose key `cluster.secret` holds the cluster's secret. If empty, each node's certificate Secret must
# have that key. The Secrets that cert-manager writes do not.
clusterSecret: ""

# An extra pause between the pods of an update. Readiness already waits until a pod is connected to the other nodes.
minReadySeconds: 0

# The StatefulSet's update strategy; a rolling update if empty. With {type: OnDelete}, you decide when each pod is replaced.
updateStrategy: {}

image:
  # Build the image with `packaging/build image`, and push it to your registry.
  repository: localhost/merganser
  # The chart's appVersion if empty.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The persistent volume of each node.
storage:
  size: 10Gi
  # The default class if empty.
  className: ""

# A node sizes its cache by its memory limit. Without one, the cache has 128 MiB.
resources: {}

# Additional configuration settings (`merganser serve --keys`), such as {"limits.timeout_ms": 500, "log.format": json}.
settings: {}

# A CronJob that creates a backup and then prunes old ones. It exists if `location` or `claim` is set.
backup:
  # s3://BUCKET/PREFIX.
  location: ""
  # Instead of S3: the name of a PersistentVolumeClaim. `location` may then name a directory in it.
  claim: ""
  schedule: "0 3 * * *"
  # The number of pods that share each backup. With several, a claim must be ReadWriteMany.
  parts: 1
  # A job is ended after this long, because one that is stuck blocks all later ones. Raise it if a backup takes longer.
  activeDeadlineSeconds: 82800
  # The name of a Secret with a client certificate: ca.crt, tls.crt and tls.key.
  tlsSecret: ""
  # The name of a Secret with environment variables, such as AWS_ACCESS_KEY_ID and MERGANSER_TOKEN.
  envSecret: ""
  # To use this account's role for S3, add --instance-credentials to both lists of flags.
  serviceAccountName: ""
  # --verify downloads all that a backup reuses, to find damage at once. Without it, that takes up to eight backups.
  createFlags: ["--verify"]
  pruneFlags: ["--keep=14"]
  resources: {}

podAnnotations: {}
nodeSelector: {}
tolerations: []
