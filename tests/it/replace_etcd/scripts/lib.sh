# Helpers for the scripts that run against both etcd and kvorum. Members are numbered 0 to 3.
set -euo pipefail
read -ra port <<< "$PORTS"
declare -A pid
scheme=http

cleanup() {
  [ "$?" = 0 ] || tail -n 8 ./*.log >&2
  [ "${#pid[@]}" = 0 ] || kill -9 "${pid[@]}" 2> /dev/null || true
}
trap cleanup EXIT

client_url() { echo "$scheme://127.0.0.1:${port[$1]}"; }
peer_url() { echo "${peer_scheme:-http}://127.0.0.1:${port[$1 + 4]}"; }
cluster() { for n in "$@"; do echo "m$n=$(peer_url "$n")"; done | paste -sd,; }
ctl() { etcdctl --endpoints "$(client_url "$1")" --dial-timeout 5s --command-timeout 10s "${@:2}"; }

# start MEMBER FLAGS...
start() {
  # Emptied here, as the background process would do it too late for a `logged` that follows.
  : > "m$1.log"
  etcd --name "m$1" --data-dir "m$1" --heartbeat-interval 50 --election-timeout 500 \
    --listen-client-urls "$(client_url "$1")" --advertise-client-urls "$(client_url "$1")" \
    --listen-peer-urls "$(peer_url "$1")" --initial-advertise-peer-urls "$(peer_url "$1")" \
    --initial-cluster "$(cluster "$1")" "${@:2}" > "m$1.log" 2>&1 &
  pid[$1]=$!
}

stop() {
  for n in "$@"; do
    kill -9 "${pid[$n]}" 2> /dev/null || true
    wait "${pid[$n]}" 2> /dev/null || true
    unset "pid[$n]"
  done
}

# Repeats a command until it succeeds, and leaves its stdout in attempt.out. Stderr is kept apart, because etcdctl
# logs its own retries there even if it succeeds.
eventually() {
  local deadline=$((SECONDS + 40))
  until "$@" > attempt.out 2> attempt.err; do
    [ "$SECONDS" -lt "$deadline" ] || { echo "failed: $*: $(cat attempt.out attempt.err)" >&2; exit 1; }
    sleep 0.1
  done
}

# create MEMBER KEY VALUE: unlike a put, this can be repeated after a timeout.
create() { eventually try_create "$@"; }
try_create() { printf 'version("%s") = "0"\n\nput %s %s\n\n\n' "$2" "$2" "$3" | ctl "$1" txn; }

logged() { eventually grep -q "$2" "m$1.log"; }
ready() { for n in "$@"; do logged "$n" "ready to serve client requests"; done; }
result() { if "${@:2}" > /dev/null 2>&1; then echo "$1: yes"; else echo "$1: no"; fi; }

# Prints the keys, the revision and the member names as each of these members has them.
show() {
  echo "== $1"
  for n in "${@:2}"; do
    eventually ctl "$n" get "" --prefix -w fields
    grep -E '^"(Revision|Key|Value|ModRevision)"' attempt.out | paste -sd' '
    eventually ctl "$n" member list
    cut -d, -f3 attempt.out | sort | paste -sd' '
  done
}
