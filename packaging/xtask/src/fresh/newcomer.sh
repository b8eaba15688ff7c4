# Prepares a user in the Debian root file system $1, and follows the README as that user.
# Runs as root in the repository, in mount and PID namespaces of its own. Ports 2379 to 2382 must be free.
set -Eeuo pipefail
trap 'echo "failed in line $LINENO: $BASH_COMMAND" >&2' ERR
umask 022

root=$1
home=/home/newcomer
console=https://127.0.0.1:2382
dead_proxy=http://127.0.0.1:9

prepare() {
  chroot "$root" useradd --create-home --uid 1000 --user-group newcomer
  git clone --quiet --no-local . "$root$home/kvorum"

  # What rustup's installer leaves behind. The toolchain is installed below, as rust-toolchain.toml names it.
  mkdir -p "$root$home/.cargo/bin"
  cp "$(command -v rustup)" "$root$home/.cargo/bin/"
  for tool in cargo rustc rustdoc; do ln -s rustup "$root$home/.cargo/bin/$tool"; done
  chown -R 1000:1000 "$root$home"

  # Downloads take the same way as on this host.
  for file in /etc/hosts /etc/resolv.conf /etc/ssl/certs/ca-certificates.crt; do
    cp --remove-destination "$file" "$root$file"
  done

  mount --bind "$root" "$root"
  mount -t proc proc "$root/proc"
  mount --rbind /dev "$root/dev"
  mount --rbind /sys "$root/sys"
}

# Prints the proxy variables of the user's session: those of this host, or else a proxy that refuses all connections.
proxy_variables() {
  if ! env | grep -i -E '^(https?|all)_proxy='; then
    # An empty value makes cargo connect directly. HTTPS gets the proxy once rustup is done.
    printf '%s\n' http_proxy=$dead_proxy CARGO_HTTP_PROXY=
  fi
  env | grep -i '^no_proxy=' || true
}

# Runs a shell command as the user, in their clone. With chroot instead of pivot_root, the kernel would deny user namespaces.
as_user() {
  local proxies
  mapfile -t proxies < <(proxy_variables)
  unshare --mount sh -c 'cd "$0" && pivot_root . mnt && umount --lazy /mnt && exec "$@"' "$root" \
    setpriv --reuid=1000 --regid=1000 --clear-groups \
    env --ignore-environment "${proxies[@]}" HOME=$home USER=newcomer TZ=NZST-12 PATH=$home/.cargo/bin:/usr/bin:/bin \
    bash -c "umask 002 && ulimit -n 1024 && cd $home/kvorum && $1"
}

# Repeats a command until it succeeds. Fails with its last output if `cargo xtask run` has ended, or after half an hour.
while_running() {
  local output deadline=$((SECONDS + 1800))
  until output=$("$@" 2>&1); do
    if ! kill -0 "$member" || ((SECONDS > deadline)); then
      echo "$*: $output" >&2
      exit 1
    fi
    sleep 1
  done
}

get() {
  curl --silent --show-error --fail --insecure --noproxy '*' "$console$1"
}

# Follows the references from the page to the WebAssembly module, as a browser does.
console_opens() {
  local script module
  script=$(get / | grep -o -m1 '/boot-[0-9a-f]*\.js') || return
  module=$(get "$script" | grep -o -m1 '/kvorum_bg-[0-9a-f]*\.wasm') || return
  get "$module" >"$root/tmp/console.wasm" && cmp --bytes=4 "$root/tmp/console.wasm" <(printf '\0asm')
}

prepare
as_user 'rustup toolchain install --no-self-update'
readme_session='export PATH=$PWD/target/debug:$PATH KVORUM_DATA_DIR=$PWD/target/run'
readme_session+=" https_proxy=\${https_proxy:-$dead_proxy} ALL_PROXY=\${ALL_PROXY:-$dead_proxy}"

SECONDS=0
as_user 'cargo xtask run' &
member=$!
while_running test -e "$root$home/kvorum/target/run"
while_running as_user "$readme_session && kvorum put /shop/discount 10"
until_put=$SECONDS
while_running console_opens
until_console=$SECONDS

# The member keeps running, as it would in the user's other terminal, and the tests must leave it alone.
as_user "$readme_session && cargo xtask test"
after_run=$((SECONDS - until_console))
[[ $(as_user "$readme_session && kvorum get --prefix ''") == $'/shop/discount\n10' ]]

strays=$(find "$root$home" -mindepth 1 -maxdepth 1 -newer "$root$home/kvorum/.git/HEAD" \
  ! -name kvorum ! -name .cargo ! -name .rustup)
strays+=$(as_user 'git status --porcelain')
if [[ $strays ]]; then
  echo "the commands left files outside target/: $strays" >&2
  exit 1
fi

echo
echo "cargo xtask run, until a put succeeds:    $until_put s"
echo "cargo xtask run, until the console opens: $until_console s"
echo "cargo xtask test, after that:             $after_run s"
