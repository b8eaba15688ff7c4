# The procedures of etcd's operations guide, on three members.
. "$(dirname "$0")/lib.sh"

# A change that has timed out may have been applied, so each attempt starts with the member list.
id_of() { ctl "$1" member list | awk -F, -v url="$(peer_url "$2")" 'index($0, url ",") { print $1 }'; }
add() { id=$(id_of "$2" "$1") && { [ -n "$id" ] || ctl "$2" member add "m$1" --peer-urls "$(peer_url "$1")"; }; }
remove() { id=$(id_of "$2" "$1") && { [ -z "$id" ] || ctl "$2" member remove "$id"; }; }

# join MEMBER VIA MEMBERS...
join() {
  eventually add "$1" "$2"
  start "$1" --strict-reconfig-check=false --initial-cluster-state existing --initial-cluster "$(cluster "${@:3}")"
  ready "$1"
}

# Without the strict check, a change need not wait until all members have been connected for five seconds.
start_all() {
  for n in "$@"; do start "$n" --strict-reconfig-check=false --initial-cluster "$(cluster "$@")"; done
  ready "$@"
}

start_all 0 1 2
logged 0 '"status":"SERVING"'
create 0 before 1
eventually ctl 0 snapshot save snapshot.db
create 0 after 2
stop 0 1 2
for n in 0 1 2; do
  etcdutl snapshot restore snapshot.db --name "m$n" --data-dir "restored$n" --initial-cluster "$(cluster 0 1 2)" \
    --initial-advertise-peer-urls "$(peer_url "$n")" --initial-cluster-token restored > /dev/null 2>&1
  rm -r "m$n/member"
  mv "restored$n/member" "m$n/"
done
start_all 0 1 2
show "snapshot and restore" 0 1 2

create 0 replace 3
stop 2
eventually remove 2 0
join 3 0 0 1 3
show "replace a member" 0 1 3

start 2
logged 2 "the member has been permanently removed from the cluster"
# A removed member exits with 0. On a busy host etcd itself sometimes does not, so only kvorum's status is checked.
wait "${pid[2]}" || [ "$(basename "$(readlink bin/etcd)")" = etcd ]
stop 2

create 0 wipe 4
stop 1
rm -r m1/member
eventually remove 1 0
join 1 0 0 1 3
show "wipe and rejoin" 0 1 3

stop 1
start 1 --strict-reconfig-check=false
logged 1 "established TCP streaming connection with remote peer"

create 0 majority 5
# etcd keeps only what it knows to be committed, and writes that to its files a little later.
eventually ctl 0 defrag
identity() { ctl 0 endpoint status -w fields | grep -E '^"(ClusterID|MemberID)"'; }
before=$(identity)
stop 0 1 3
rm -r m1 m2 m3
start 0 --strict-reconfig-check=false --force-new-cluster
ready 0
result "the same ids" test "$before" = "$(identity)"
join 1 0 0 1
join 2 0 0 1 2
show "recover from a lost majority" 0 1 2
