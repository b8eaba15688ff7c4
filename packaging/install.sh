#!/bin/sh
# Installs or upgrades kvorum as a systemd service. Does not start or restart it, and keeps an existing configuration.
# With --uninstall, stops and removes the service but keeps the configuration and data.
# If DESTDIR is set, only copies the files into that directory.
set -eu

root=${DESTDIR:-}
binary=$root/usr/bin/kvorum
unit=$root/usr/lib/systemd/system/kvorum.service
sysusers=$root/usr/lib/sysusers.d/kvorum.conf
config=$root/etc/kvorum/kvorum.toml
man=$root/usr/share/man/man1
doc=$root/usr/share/doc/kvorum
licenses=$root/usr/share/licenses/kvorum
completion=$root/usr/share/bash-completion/completions/kvorum

reload() {
    if [ -d /run/systemd/system ]; then
        systemctl daemon-reload
    fi
}

case "${1:-}" in
'')
    cd "$(dirname "$0")"
    install -D -m 755 kvorum "$binary"
    install -D -m 644 kvorum.service "$unit"
    install -m 644 -t "${unit%/*}" kvorum-cert-renew@.service kvorum-cert-renew@.timer kvorum-export@.service
    install -D -m 644 kvorum.sysusers "$sysusers"
    install -D -m 644 -t "$man" man/*.1
    install -D -m 644 -t "$doc" alerts.yaml grafana.json kvorum.toml
    install -D -m 644 -t "$licenses" licenses/*
    install -D -m 644 completions/kvorum "$completion"
    [ -e "$config" ] || install -D -m 640 kvorum.toml "$config"
    [ -z "$root" ] || exit 0
    systemd-sysusers kvorum.conf
    find -H "$config" -group root -exec chgrp kvorum {} +
    reload
    if systemctl --quiet is-active kvorum 2>/dev/null; then
        echo 'The previous kvorum version is still running. Install this version on every member, then run on one of them: kvorum upgrade'
    else
        echo 'kvorum is installed. To form a cluster, set members and bootstrap-secret-file in /etc/kvorum/kvorum.toml on each host, then run: sudo systemctl enable --now kvorum'
        echo 'For a single host, or to join hosts by hand, run: sudo kvorum init'
    fi
    ;;
--uninstall)
    [ -n "$root" ] || sh "$(dirname "$0")/kvorum-list-remains"
    if [ -d /run/systemd/system ] && [ -e "$unit" ]; then
        systemctl stop kvorum 'kvorum-cert-renew@*.timer' 'kvorum-export@*.service'
        systemctl disable kvorum kvorum-cert-renew@.timer kvorum-export@.service
    fi
    rm -f "$binary" "$unit" "${unit%/*}"/kvorum-cert-renew@.* "${unit%/*}"/kvorum-export@.service
    rm -f "$sysusers" "$man"/kvorum*.1 "$completion"
    rm -rf "$doc" "$licenses"
    reload
    echo 'kvorum is removed.'
    ;;
*)
    echo "usage: sh install.sh [--uninstall]" >&2
    exit 2
    ;;
esac
