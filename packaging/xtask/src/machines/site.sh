# The life of the README's site: installation, two applications, backups to S3, a power failure, a swap, an upgrade, the
# loss of all hosts, a restore, and the purge. The files and the commands come from the documentation, and none is
# repeated. `retry_on` only waits for a result that the manual tells its reader to wait for.

# These hosts have no network share, and back up to S3 instead.
start_from_readme=$(block README.md 'A site from one file' console | grep -v backup)
start_shop=$(block $manual/declared-cluster.md 'Start an application' console)
reload=$(block $manual/declared-cluster.md 'Change the file' console 2)
open_console=$(block $manual/security/console.md 'Open the console from the LAN' console)
uninstall=$(block $manual/install.md Uninstall console)
delete_remains=$(block $manual/install.md Uninstall console 2)

# Converts a text about the application shop to one about till.
for_till() { echo "$1" | sed 's/shop/till/g'; }
create_till=$(for_till "$start_member" | grep useradd)

# Boots a new host, and installs the package and the site's files.
provision() {
    create "$1" "1${1#kv}"
    cp -r "$files/." "$dir/$1/root"
    boot "$1"
    admin "$1" "$install_package
        cat kvorum.toml >$config
        for name in shop till; do install application /usr/local/bin/\$name; done
        cp shop.service till.service /etc/systemd/system"
}

# Like `provision`, with all that the site has gained since.
replace() {
    provision "$1"
    admin "$1" "$install_credentials
        install -m 640 -g kvorum backup.key /etc/kvorum
        $create_till
        $start_member
        $start_shop
        $(for_till "$start_shop")"
}

# Waits until the application $2 has written to the store, which it must have done at its first start.
check_started() {
    retry_on "$1" "test -e /dev/shm/$2"
    on "$1" "systemctl show --property=NRestarts $2 | grep -x NRestarts=0"
}

check_both_started() {
    check_started "$1" shop
    check_started "$1" till
}

rm -rf "$dir/earlier"
serve_names
serve_s3

# An earlier release, with another sample.
dpkg-deb --raw-extract "$package" "$dir/earlier"
sed -i 's/^Version: .*/&~earlier/' "$dir/earlier/DEBIAN/control"
sed -i '$d' "$dir/earlier/usr/share/kvorum/kvorum.toml"
dpkg-deb -Znone --build "$dir/earlier" "$files/$package_name"

block README.md 'A site from one file' toml | grep -v '^backup' >"$files/kvorum.toml"
block $manual/declared-cluster.md 'Start an application' ini >"$files/shop.service"
for_till "$(cat "$files/shop.service")" >"$files/till.service"
(cd "$files" && eval "$create_secret")
cat >"$files/application" <<'END'
#!/bin/sh -e
# Tests its connection, writes a key through this host's member, and keeps running.
name=$(id -un)
cd "/var/lib/kvorum-clients/$name"
ctl() { kvorum ctl --endpoints "https://$(hostname).site:2379" --cacert ca.crt --cert "$name.crt" --key "$name.key" "$@"; }
ctl get health
ctl put "/$name/$(hostname)" started
touch "/dev/shm/$name"
exec sleep infinity
END

# Once the service is active, the files must exist.
start_site() {
    admin "$1" "$start_from_readme
        runuser -u shop -- test -r $clients/shop/shop.key -a -r $clients/shop/shop.crt
        $start_shop"
    check_started "$1" shop
}
on_all provision
on_all start_site
echo 'machines: formed the site of the README, and started its application'

# On kv1, the second application is declared before its group exists.
till_section=$(for_till "$(sed -n '/^\[applications/,$p' "$files/kvorum.toml")")
printf '\n%s\n' "$till_section" >>"$files/kvorum.toml"
for name in $hosts; do cat "$files/kvorum.toml" >"$dir/$name$config"; done
admin kv1 "$reload"
retry_on kv1 "test -e $clients/till/till.crt"
for name in $hosts; do
    admin $name "$create_till
        $reload
        $(for_till "$start_shop")"
    check_started $name till
    for pair in shop:till till:shop nobody:shop; do
        on $name "! runuser -u ${pair%:*} -- test -r $clients/${pair#*:}/${pair#*:}.key"
    done
done
echo 'machines: added a second application under its own user'

# The service's user tries to make the privileged step of the unit act on files of root.
on kv1 "cd $clients; mv till till.saved; mkdir -m 700 /root/private; touch /root/private/till.key
    attempt() {
        if kvorum app set-groups; then exit 1; fi
        test -z \"\$(find /root/private $clients -user root ! -group root)\"
        rm -r till
    }
    runuser -u kvorum -- ln -s /root/private till; attempt
    mkdir till; attempt
    runuser -u kvorum -- mkdir till; runuser -u kvorum -- ln -s /root/private/till.key till; attempt
    runuser -u kvorum -- mkdir till; ln /root/private/till.key till; attempt
    mv till.saved till"

admin kv1 "$create_backup_keys"
cp "$dir/kv1/root/recovery.key" "$dir/kv1/root/backup.key" "$files"
{
    block $manual/declared-cluster.md 'Set up a site' toml | sed -n -e 's|/mnt/backups/kvorum|s3://backups/site|' -e '/^backup/p'
    cat "$files/kvorum.toml"
} >"$dir/kvorum.toml"
mv "$dir/kvorum.toml" "$files"
for name in $hosts; do
    cp "$files/kvorum.toml" "$files/kvorum.env" "$files/backup.key" "$dir/$name/root"
    admin $name "cat kvorum.toml >$config; install -m 640 -g kvorum backup.key /etc/kvorum; $install_credentials"
    link=$(admin $name "$open_console" | grep '^https://')
done
on kv3 'kvorum ca export --browser' >"$dir/kv1/root/console.crt"
admin kv1 "echo '$link' | grep ^https://kv3.site:2382/; curl -fsS --cacert console.crt --output /dev/null '$link'"
echo 'machines: configured backups, and opened the console from the LAN'

# The data of kv1 moves to a volume that appears late in the boot.
for name in $hosts; do cut_power $name; done
mv "$dir/kv1/var/lib/kvorum" "$dir/kv1/volume"
printf '[Unit]\nDefaultDependencies=no\n[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=sleep 8\n' \
    >"$dir/kv1/etc/systemd/system/slow-disk.service"
echo '/volume /var/lib/kvorum none bind,nofail,x-systemd.requires=slow-disk.service' >>"$dir/kv1/etc/fstab"
for name in $hosts; do power_on $name; done
on_all check_both_started
test -z "$(ls -A "$dir/kv1/var/lib/kvorum")"
echo 'machines: the applications started again after a power failure'

cut_power kv3
replace kv3
check_both_started kv3
retry_on kv3 "$healthy"
echo 'machines: the applications started on a swapped host'

if [ -e /proc/pressure/cpu ]; then
    on kv1 'curl -fsS --unix-socket /var/lib/kvorum/admin.sock "http://localhost/admin/v1/metrics/history?span_s=60" |
        grep -o "\"pressure\":{[^}]*}" | tail -n 1 | grep cpu'
else
    echo 'machines: skipped the check of the pressure metrics, because this kernel has none'
fi

# Installs the package $2 on a host. The site's file must stay in place.
change_package() {
    cp "$2" "$dir/$1/root/$package_name"
    admin "$1" "$install_package; cmp kvorum.toml $config; ! ls $config.*"
}
change_package kv1 "$package"
change_package kv1 "$files/$package_name"
for name in $hosts; do change_package $name "$package"; done
admin kv1 "$upgrade"
cmp packaging/kvorum.toml "$dir/kv1/usr/share/doc/kvorum/kvorum.toml"
cp "$package" "$files/$package_name"
echo 'machines: upgraded to a package with another sample, without a question'

admin kv1 'sudo kvorum put /shop/price 10; sudo kvorum backup now'
for name in $hosts; do cut_power $name; done
on_all replace
admin kv2 "$restore"
on_all check_both_started
admin kv1 'sudo kvorum get /shop/price | grep -x 10'
retry_on kv1 "$healthy"
echo 'machines: restored the site from S3 after the loss of all hosts'

on kv3 "systemctl stop shop till; yes | $uninstall" >"$dir/uninstall.log"
on kv3 'apt-get --yes purge kvorum'
remains=$(on kv3 "ls -d /etc/kvorum/* /var/lib/kvorum $clients/*")
for path in $remains; do grep -F "$path: " "$dir/uninstall.log"; done
on kv3 "$delete_remains; ! find /etc /usr /var/lib -name '*kvorum*' | grep ."
echo 'machines: purged a host, which named all that remained'
