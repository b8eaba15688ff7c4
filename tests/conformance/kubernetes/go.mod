// Kubernetes' storage tests. `stub` replaces their embedded etcd with an external server.
module kvorum/tests/conformance/kubernetes

go 1.27.3

require k8s.io/apiserver v0.38.0

replace go.etcd.io/etcd/server/v3 => ./stub
