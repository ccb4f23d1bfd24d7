# shellcheck shell=bash
# Waits for conditions, on every page.

# Repeats a command until it succeeds, for at most a minute.
eventually() {
    local deadline=$((SECONDS + 60))
    until "$@"; do
        ((SECONDS < deadline)) || return
        sleep 0.2
    done
}

# Runs `block`, and checks for the expected lines of the example with this number, in order.
prints() {
    local expected line
    block >"$1.out" 2>&1 || true
    while read -ra expected; do
        while :; do
            read -ra line <&3 || return
            # shellcheck disable=SC2053 # It is a pattern.
            [[ ${line[*]} != ${expected[*]//.../*} ]] || break
        done
    done <"$1.expected" 3<"$1.out"
}
