# Every kind of credential, for the scenario `upgrade`: those that must keep working, and those that must stay ended.
# Each has a directory below /root/access on all hosts.
# The variables come from the scripts before this one, and the commands in single quotes expand on a host.
# shellcheck shell=sh disable=SC2154,SC2016

working='till far ada carol deploy' ended='stolen lost gone brief dave'

# Generates the keys of the declared users below the current directory, and prints their sections. `dave` is the last one.
declare_users() {
    mkdir access
    cd access || return
    kvorum admin keygen carol --access administrator
    kvorum admin keygen prometheus --access observer
    kvorum admin keygen deploy --prefix /shop/
    kvorum admin keygen dave --prefix /shop/
}

# Runs etcdctl on host $1 against its own member, with the arguments $2.
ask_member() {
    on "$1" "cd /root/access; etcdctl --endpoints https://$1.site:2379 --cacert ca.crt --dial-timeout 3s --command-timeout 3s $2"
}

read_with_key() { ask_member "$1" "--cert $2/$2.crt --key $2/$2.key get /shop/orders/none"; }

install_config() { admin "$1" "cat kvorum.toml >$config; systemctl reload kvorum"; }

# Issues the credentials on kv1, ends those that are to end, and copies all to the other hosts and to the spares.
# `old.toml` keeps the site's file from before that.
issue_credentials() {
    admin kv1 'cd access
        kvorum ca export >ca.crt
        kvorum user add root --no-password; kvorum user grant-role root root; kvorum auth enable
        for name in till stolen lost gone; do kvorum app add $name --prefix /shop/; done
        kvorum app add pos --prefix /shop/ --password
        kvorum app add far --token "$(kvorum app add far --prefix /shop/ --remote | grep -o "kv1\..*")" --out-dir far
        kvorum admin add ada
        kvorum user add bob:old-secret; kvorum user grant-role bob app:till
        kvorum app add brief --prefix /shop/ --ttl 30s' >/dev/null
    admin kv2 'kvorum app add local --prefix /shop/ --managed --out-dir /etc/kvorum/clients/local' >/dev/null
    for user in $ended; do read_with_key kv1 "$user"; done
    ask_member kv1 '--user bob:old-secret get /shop/orders/none'

    admin kv1 'kvorum cert revoke --user stolen
        kvorum cert revoke $(kvorum cert list | awk "\$3 == \"lost\" { print \$1 }")
        kvorum app remove gone --yes
        echo new-secret | kvorum user passwd bob --interactive=false' >/dev/null

    cp "$files/kvorum.toml" "$dir/old.toml"
    sed -i '/^\[users.dave\]/,$d' "$files/kvorum.toml"
    for root in "$files" "$dir/kv2/root" "$dir/kv3/root"; do cp -r "$dir/kv1/root/access" "$root"; done
    for name in $hosts; do cp "$files/kvorum.toml" "$dir/$name/root"; done
    on_all install_config
    while read_with_key kv1 brief 2>/dev/null; do sleep 1; done
}

# The member of host $1 serves each credential that works, and none that has ended.
check_access() {
    retry_on "$1" "cd $clients/shop
        etcdctl --endpoints https://$1.site:2379 --cacert ca.crt --cert shop.crt --key shop.key get /shop/orders/none"
    for user in $working; do read_with_key "$1" "$user"; done
    ask_member "$1" '--user "pos:$(cat pos/pos.password)" get /shop/orders/none'
    ask_member "$1" '--user bob:new-secret get /shop/orders/none'
    for user in ada carol prometheus; do
        on "$1" "cd /root/access
            kvorum member list --endpoints https://$1.site:2379 --cacert ca.crt --cert $user/$user.crt --key $user/$user.key" >/dev/null
    done
    if [ -e "$dir/$1/etc/kvorum/clients/local" ]; then
        ask_member "$1" '--cert /etc/kvorum/clients/local/local.crt --key /etc/kvorum/clients/local/local.key get /shop/orders/none'
    fi

    for user in $ended; do
        if read_with_key "$1" "$user" 2>/dev/null; then
            echo "machines: $1 serves $user, whose access had ended" >&2
            return 1
        fi
    done
    if ask_member "$1" '--user bob:old-secret get /shop/orders/none' 2>/dev/null; then return 1; fi
}
