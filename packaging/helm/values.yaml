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

# Appended to kvorum.toml.
config: ""

storage:
  size: 10Gi
  # Default: the cluster's default storage class.
  className: ""

# kvorum sizes its caches from the memory limit.
resources:
  requests: {cpu: 250m, memory: 512Mi}
  limits: {memory: 512Mi}
