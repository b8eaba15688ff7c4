image:
  repository: localhost/kvorum
  # Default: the chart's appVersion.
  tag: ""
imagePullSecrets: []

# Number of members. Read the manual's guide "Containers" before you change it in a running cluster.
replicas: 3
# Requires a node for each member. Turn it off only for tests.
antiAffinity: true
nodeSelector: {}
tolerations: []
clusterDomain: cluster.local

# A Secret with the key `bootstrap-secret` (openssl rand -hex 32). All its keys appear in /etc/kvorum. By default, the
# chart generates one. Required with `helm template` and Argo CD, which would generate another one each time.
existingSecret: ""

# Appended to kvorum.toml. A `tls-san` here replaces the chart's, which has the names of the Service.
config: ""

backup:
  # s3://BUCKET/PREFIX, with a prefix that no other cluster uses.
  target: ""
  # A Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and if needed AWS_ENDPOINT_URL and AWS_REGION.
  credentialsSecret: ""
  # Root certificate of the S3 server in PEM format, if it has a private CA.
  ca: ""

# Stops all members, and keeps their volumes.
stopped: false
# Runs `kvorum restore` on the first member's volume. Follow the procedure in the manual's guide "Containers".
restore:
  # A Secret with the key `recovery.key`.
  recoveryKeySecret: ""
  # More flags, such as --original-is-gone or --to=2026-12-01T14:05:00Z.
  args: []

storage:
  size: 10Gi
  # Default: the cluster's default storage class.
  className: ""

# kvorum sizes its caches from the memory limit.
resources:
  requests: {cpu: 250m, memory: 512Mi}
  limits: {memory: 512Mi}
