# shellcheck shell=bash
# Plays the reader of the team guide, who types at a terminal and pastes what was printed.
trap 'jobs -p | xargs -r kill -9' EXIT
export NO_COLOR=1 npm_config_progress=false npm_config_update_notifier=false

cat >answers.exp <<'EOF'
set timeout 120
set stty_init "columns 100"
spawn -noecho {*}$argv
expect {
    -re {\[y/N\] $} { send "y\r"; exp_continue }
    -re {(\]:|no second factor\):|saved the shares\.) $} { send "\r"; exp_continue }
    -re {(hidden\)|password): $} { send "correct horse battery\r"; exp_continue }
    timeout { exit 1 }
    eof
}
exit [lindex [wait] 3]
EOF

# Runs a command on a terminal, unless the guide redirects its output.
typed() {
    local caller=$BASHPID
    if [[ $(readlink "/proc/$caller/fd/1") != *.out ]]; then
        # A background job must be the program itself, so that the guide can kill it.
        [[ $2 != server ]] || exec "$@"
        command "$@"
        return
    fi
    expect -f answers.exp -- "$@" | tr -d '\r' | tee screen || return
    LINK=$(grep -o "https://[^ ']*/invitation[^ ']*" screen || echo "$LINK")
    eval "$(sed -En 's/^ *((ROLE|SECRET)_ID=)/export \1/p' screen)"
}
conclave() { typed conclave "$@"; }
conclaved() { typed conclaved "$@"; }
