# 0 means that the package is removed, not upgraded.
if [ "$1" = 0 ]; then
    /usr/libexec/kvorum-list-remains
    if [ -d /run/systemd/system ]; then
        systemctl stop kvorum 'kvorum-cert-renew@*.timer' 'kvorum-export@*.service'
    fi
    systemctl --no-reload disable kvorum kvorum-cert-renew@.timer kvorum-export@.service
fi
