apiVersion: v2
name: kvorum
description: Key-value store with etcd's API, a certificate authority and a web console
version: 0.7.0
appVersion: 0.7.0
