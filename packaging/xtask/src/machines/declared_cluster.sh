# What the scenarios for a declared cluster share: the hosts kv1 to kv3, the commands of the manual, and an S3 server.

manual=assets/manual hosts='kv1 kv2 kv3' clients=/var/lib/kvorum-clients config=/etc/kvorum/kvorum.toml
# What the administrator copies to each host.
files=$dir/site-files

# Prints a code block of page $1: the first after heading $2 in language $3, or else number $4.
block() {
    awk -v heading="$2" -v fence="\`\`\`$3" -v left="${4:-1}" '
        /^#+ / && substr($0, index($0, " ") + 1) == heading { is_below = 1 }
        is_open && $1 == "```" { exit }
        is_open { print substr($0, indent) }
        is_below && $1 == fence && --left == 0 { is_open = 1; indent = index($0, "`") }
        END { if (!is_open) { print "no " fence " block below " heading > "/dev/stderr"; exit 1 } }
    ' "$1"
}

install_package=$(block $manual/install.md '1. Install the package' console)
create_secret=$(block $manual/declared-cluster.md 'Set up a site' console | grep -v backup)
start_member=$(block $manual/declared-cluster.md 'Set up a site' console 2 | grep -v backup)
create_backup_keys=$(block $manual/declared-cluster.md 'Set up a site' console | grep backup)
install_credentials=$(block $manual/backup/set-up.md 'S3 credentials in a file' console)
upgrade=$(block $manual/upgrade.md 'Upgrade the members' console)
restore=$(block $manual/backup-and-recovery.md 'All hosts are lost' console 3)
package_name=${install_package##* }
healthy='kvorum status | tee /dev/stderr | grep "Healthy.*3 of 3 voters"'

# Runs commands in the administrator's directory on a host.
admin() { on "$1" "cd /root; $2"; }

# Calls a function for all hosts concurrently, as a configuration management tool would.
on_all() {
    pids=
    for name in $hosts; do
        "$1" "$name" &
        pids="$pids $!"
    done
    for pid in $pids; do wait "$pid"; done
}

# Starts an S3 server with the bucket `backups`, and writes its credentials to `kvorum.env`.
serve_s3() {
    rm -rf "$dir/s3"
    mkdir -p "$dir/s3/backups"
    secret_key='a$b #c/+12345'
    MINIO_ROOT_USER=kvorum MINIO_ROOT_PASSWORD=$secret_key MINIO_BROWSER=off MINIO_UPDATE=off \
        minio server --certs-dir "$dir/s3-certs" --address $network.1:9000 "$dir/s3" >"$dir/s3.log" 2>&1 &
    servers="$servers $!"
    block $manual/backup/set-up.md 'S3 credentials in a file' ini |
        sed -e 's|=ACCESS_KEY|=kvorum|' -e "s|=SECRET_KEY|=$secret_key|" -e "s|=https://.*|=http://$network.1:9000|" >"$files/kvorum.env"
}

rm -rf "$files"
mkdir -p "$files"
