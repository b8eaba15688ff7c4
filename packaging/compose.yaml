# Three members with the built-in CA, and an application. See the manual's guide "Containers".
#
#   (umask 077 && echo "BOOTSTRAP_SECRET=$(openssl rand -hex 32)" > .env)
#   docker compose up --wait
name: kvorum

configs:
  kvorum.toml:
    content: |
      members = ["kv1", "kv2", "kv3"]
      bootstrap-secret-file = "/run/secrets/bootstrap-secret"
      listen-console-url = "https://0.0.0.0:2382"

      [applications.shop]
      prefix = "/shop/"
      certificate-dir = "/var/lib/kvorum-clients/shop"

secrets:
  bootstrap-secret:
    environment: BOOTSTRAP_SECRET

x-member: &member
  image: &image localhost/kvorum:0.7.0
  environment:
    KVORUM_CONFIG: /kvorum.toml
  configs: [kvorum.toml]
  secrets: [bootstrap-secret]
  healthcheck:
    # A read passes at the quota, where `endpoint health` fails on all members.
    test: [CMD, kvorum, get, health]
    interval: 5s
    start_period: 60s
  restart: unless-stopped
  stop_grace_period: 90s
  cap_drop: [ALL]

services:
  kv1:
    <<: *member
    hostname: kv1
    ports: ["127.0.0.1:2382:2382"]
    volumes: ["kv1:/var/lib/kvorum", "clients:/var/lib/kvorum-clients", "backups:/var/lib/kvorum-backups"]
  kv2:
    <<: *member
    hostname: kv2
    volumes: ["kv2:/var/lib/kvorum", "backups:/var/lib/kvorum-backups"]
  kv3:
    <<: *member
    hostname: kv3
    volumes: ["kv3:/var/lib/kvorum", "backups:/var/lib/kvorum-backups"]

  # etcdctl stands in for your application: docker compose run --rm shop put /shop/greeting hello
  shop:
    profiles: [example]
    image: *image
    entrypoint: [etcdctl]
    user: "1000"
    # The members' group, which may read the key.
    group_add: ["65532"]
    environment:
      ETCDCTL_ENDPOINTS: https://kv1:2379,https://kv2:2379,https://kv3:2379
      ETCDCTL_CACERT: /clients/shop/ca.crt
      ETCDCTL_CERT: /clients/shop/shop.crt
      ETCDCTL_KEY: /clients/shop/shop.key
    volumes: ["clients:/clients:ro"]
    depends_on:
      kv1: {condition: service_healthy}

volumes:
  kv1:
  kv2:
  kv3:
  clients:
  backups:
