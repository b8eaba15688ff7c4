# What installers and backup scripts do with the data directory and the flags.
. "$(dirname "$0")/lib.sh"

mkdir m0
touch m0/name m0/config m0/new_member_envs
start 0 --heartbeat-interval=500 --election-timeout=2500 --heartbeat-interval=20 --election-timeout=100
ready 0
ctl 0 put k first
result "database" test -f m0/member/snap/db
result "WAL" test -d m0/member/wal
ctl 0 snapshot save first.db > /dev/null 2>&1
ctl 0 put k second
ctl 0 snapshot save second.db > /dev/null 2>&1
stop 0

chmod -R g+rwX m0
for initial in "" "nonsense"; do
  start 0 --initial-cluster "$initial"
  show "initial-cluster '$initial' with data" 0
  stop 0
done

for snapshot in first second; do
  etcdutl --name default snapshot --skip-hash-check=false restore "$snapshot.db" > /dev/null 2>&1
  rm -r m0/member
  mv default.etcd/member m0/
  start 0
  eventually ctl 0 put other "$snapshot"
  ctl 0 get k
  stop 0
done

rm -r m0/member
start 0 --listen-client-urls "http://0.0.0.0:${port[0]},unix://localhost:1" --advertise-client-urls http://localhost:0
show "wiped" 0
ls m0
result "IPv6" curl -fs --noproxy '*' "http://[::1]:${port[0]}/health"
result "Unix socket" curl -fs --noproxy '*' --unix-socket localhost:1 http://localhost/health
curl -fs --noproxy '*' "$(client_url 0)/metrics" | grep -c '^etcd_server_request_duration_seconds_count{success="true",type="Range"}'
stop 0

peer_scheme=https
for n in 1 2 3; do start "$n" --peer-auto-tls --initial-cluster "$(cluster 1 2 3)"; done
show "peer-auto-tls" 1 2 3
stop 1 2 3

rm -r m1 m2
peer_url() { echo "unix://localhost:$1"0; }
for n in 1 2; do start "$n" --initial-cluster "$(cluster 1 2)"; done
show "Unix sockets between members" 1 2
