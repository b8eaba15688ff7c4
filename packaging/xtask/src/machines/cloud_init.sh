# Boots three hosts with packaging/cloud-init.yaml, then replaces the disk of each in turn.

# The site's name server, and a web server with the package.
serve_names
python3 -m http.server --directory "$(dirname "$package")" 80 >/dev/null 2>&1 &
servers="$servers $!"

sed -e "s|BOOTSTRAP_SECRET|$(openssl rand -hex 32)|" \
    -e "s|PACKAGE_URL|http://$network.1/$(basename "$package")|" \
    -e "s|PACKAGE_SHA256|$(sha256sum <"$package" | cut -c-64)|" \
    packaging/cloud-init.yaml >"$dir/user-data"

# Gives host number $1 a new disk, with the data that a cloud would provide.
provision() {
    create "kv$1" "1$1"
    seed=$dir/kv$1/var/lib/cloud/seed/nocloud
    mkdir -p "$seed"
    cp "$dir/user-data" "$seed"
    echo "{instance-id: kv$1, local-hostname: kv$1}" >"$seed/meta-data"
    echo '{config: disabled}' >"$seed/network-config"
    # Unlike a cloud image, this minimal Debian has no locales.
    echo 'locale: false' >"$dir/kv$1/etc/cloud/cloud.cfg.d/locale.cfg"
}

healthy='kvorum status | tee /dev/stderr | grep "Healthy.*3 of 3 voters"'
shop='cd /var/lib/kvorum-clients/shop && runuser -u shop -- kvorum ctl --endpoints https://$(hostname).site:2379 --cacert ca.crt --cert shop.crt --key shop.key'

for number in 3 1 2; do
    provision $number
    boot kv$number
done
for name in kv1 kv2 kv3; do
    on $name 'cloud-init status --wait'
    retry_on $name "$healthy"
done

retry_on kv2 "$shop put /shop/greeting hello"
on kv2 "$shop put /other value 2>&1 | grep 'permission denied'"
on kv2 '! runuser -u nobody -- test -r /var/lib/kvorum-clients/shop/shop.key'
on kv2 '! runuser -u shop -- test -r /etc/kvorum/bootstrap-secret'
echo 'machines: formed a cluster from identical user data, and wrote with a managed certificate'

for number in 1 2 3; do
    cut_power kv$number
    provision $number

    start=$(date +%s)
    boot kv$number
    retry_on kv$number "$healthy"
    retry_on kv$number "$shop get /shop/greeting | grep -x hello"
    took=$(($(date +%s) - start))

    echo "machines: healthy $took s after kv$number was powered on with a new disk"
    [ $took -le 60 ]
done
