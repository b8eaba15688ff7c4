# Changes the peer URLs of three members, one member at a time. Each argument is a procedure, CHANGE:ORDER:DOWN.
#
# CHANGE  port         a new port
#         listen       a new port, while --initial-advertise-peer-urls keeps the first one
#         tls          https on the same port; all members have their certificate files from the start
#         tls-port     the same, on a new port
#         tls-late     https; each member gets its certificate files with its new URL
# ORDER   update       `member update`, then the restart
#         restart      the restart, then `member update`
#         all-updates  all updates, then the restarts
# DOWN    none, leader or follower: the member that misses the changes of the others
. "$(dirname "$0")/lib.sh"

key=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes)
openssl req -x509 "${key[@]}" -subj /CN=ca -keyout ca.key -out ca.crt 2> openssl.log
openssl req "${key[@]}" -subj /CN=peer -keyout peer.key 2>> openssl.log |
  openssl x509 -req -CA ca.crt -CAkey ca.key -set_serial 2 -extfile <(echo subjectAltName=IP:127.0.0.1) \
    -out peer.crt 2>> openssl.log
certificates=(--peer-cert-file peer.crt --peer-key-file peer.key --peer-trusted-ca-file ca.crt --peer-client-cert-auth)

declare -a url id
peer_url() { echo "${url[$1]}"; }
old_url() { echo "http://127.0.0.1:${port[$1 + 4]}"; }
new_url() {
  case $change in
    port | listen) echo "http://127.0.0.1:${port[$1 + 8]}" ;;
    tls | tls-late) echo "https://127.0.0.1:${port[$1 + 4]}" ;;
    tls-port) echo "https://127.0.0.1:${port[$1 + 8]}" ;;
  esac
}

launch() {
  local flags=(--initial-cluster "$(cluster 0 1 2)")
  case $change:${url[$1]} in
    listen:*) flags+=(--initial-advertise-peer-urls "$(old_url "$1")") ;;
    tls:* | tls-port:* | tls-late:https*) flags+=("${certificates[@]}") ;;
  esac
  start "$1" "${flags[@]}"
}

# All requests here can be repeated, so one that is lost in an election need not be awaited.
quickly() { ctl "$@" --command-timeout 2s; }
on_any() {
  local n
  for n in "${!pid[@]}"; do quickly "$n" "$@" && return; done
  return 1
}
status_field() { awk -v name="\"$1\"" '$1 == name { print $3 }' attempt.out; }

# Commits a write through each running member. A kvorum member that cannot dial the others does not serve, so the
# procedures that lead to that need only a quorum until their end.
check() {
  local n
  steps=$((steps + 1))
  case $change:$order in
    tls-late:* | tls*:all-updates) eventually on_any put "step$steps" "" ;;
    *) for n in "${!pid[@]}"; do eventually quickly "$n" put "step$steps" ""; done ;;
  esac
}

update() { eventually on_any member update "${id[$1]}" --peer-urls "$(new_url "$1")"; check; }
restart() { stop "$1"; url[$1]=$(new_url "$1"); launch "$1"; check; }

move() {
  local n
  case $order in
    update) for n in "$@"; do update "$n"; restart "$n"; done ;;
    restart) for n in "$@"; do restart "$n"; update "$n"; done ;;
    all-updates)
      for n in "$@"; do update "$n"; done
      for n in "$@"; do restart "$n"; done
      ;;
  esac
}

for procedure in "$@"; do
  IFS=: read -r change order down <<< "$procedure"
  echo "== $procedure"
  steps=0
  for n in 0 1 2; do url[n]=$(old_url "$n"); done
  for n in 0 1 2; do launch "$n"; done
  ready 0 1 2

  for n in 0 1 2; do
    eventually ctl "$n" endpoint status -w fields
    id[n]=$(printf %x "$(status_field MemberID)")
  done
  leader=$(printf %x "$(status_field Leader)")
  first=0
  for n in 1 2; do [ "${id[n]}" != "$leader" ] || first=$n; done
  [ "$down" != follower ] || first=$(((first + 1) % 3))
  others=($(((first + 1) % 3)) $(((first + 2) % 3)))

  if [ "$down" = none ]; then
    move "$first" "${others[@]}"
  else
    stop "$first"
    move "${others[@]}"
    launch "$first"
    check
    move "$first"
  fi

  for n in 0 1 2; do
    eventually quickly "$n" get step --prefix --count-only -w fields
    echo "m$n has $(status_field Count) of $steps writes"
    eventually quickly "$n" member list
    for other in 0 1 2; do grep -q "m$other, $(new_url "$other")," attempt.out; done
  done
  stop 0 1 2
  rm -r m0 m1 m2
done
