if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
fi
if systemctl --quiet is-active kvorum 2>/dev/null; then
    echo 'The previous kvorum version is still running. Install this version on every member, then run on one of them: kvorum upgrade'
fi
