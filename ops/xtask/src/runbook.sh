# shellcheck shell=bash
# Plays the operator who follows a runbook, and the machines conclave-1 to conclave-6.
#
# Each machine is a directory and two loopback ports from $PORT on. `sudo` runs a command on
# $MACHINE, with the package's paths in that directory. Every other command runs on the operator's own
# machine.
trap 'cat machines/*.pid 2>/dev/null | xargs -r kill -9' EXIT
export NO_COLOR=1
mkdir machines
MEMBERS=0 THRESHOLD=2

# Enters the first cluster's shares in turn, and accepts every default.
cat >answers.exp <<'EOF'
set timeout 60
set stty_init "columns 160"
spawn -noecho {*}$argv
expect {
    -re {\[y/N\] $} { send "y\r"; exp_continue }
    -re {\[yes/no\] $} { send "yes\r"; exp_continue }
    -re {Token \(will be hidden\): $} { send "[exec tail -1 screen]\r"; exp_continue }
    -re {(Key|Share[^\n]*|share|share \d+ of \d+) \(will be hidden\): $} {
        set shares [split [exec cat shares]]
        send -- "[lindex $shares 0]\r"
        exec echo {*}[lrange $shares 1 end] [lindex $shares 0] > shares
        exp_continue
    }
    -re {(\]:|no second factor\):|saved the shares\.) $} { send "\r"; exp_continue }
    -re {(hidden\)|password): $} { send "correct horse battery\r"; exp_continue }
    timeout { exit 1 }
    eof
}
exit [lindex [wait] 3]
EOF

# Runs a command on a terminal, unless it is part of a pipe. Placeholders such as LINK stand for what
# an earlier command printed.
typed() {
    local argument arguments=()
    for argument; do
        case $argument in
            LINK) argument=$(grep -o "https://[^ ']*/invitation[^ ']*" screen | tail -1) ;;
            TOKEN) argument=$(tail -1 screen) ;;
            CODE) argument=$(grep -oP -- "--join '\K[^']*" screen | tail -1) ;;
            *=TOKEN) argument=${argument%=*}=$(grep -o '^eyJ.*' screen | tail -1) ;;
            *=NONCE) argument=${argument%=*}=$(shown Nonce) ;;
            *=VERIFICATION_NONCE) argument=${argument%=*}=$(shown 'Verification nonce') ;;
            *=ENCODED) argument=${argument%=*}=$(shown 'Encoded Token') ;;
            *=PASSWORD) argument=${argument%=*}=$(shown OTP) ;;
        esac
        arguments+=("$argument")
    done
    if [[ -p /dev/stdin || -p /dev/stdout ]]; then
        command "${arguments[@]}"
        return
    fi
    expect -f answers.exp -- "${arguments[@]}" | tr -d '\r' | tee -a screen | package_paths
}
conclave() { typed conclave "$@"; }

# Prints the last value that was shown with this label.
shown() { grep -oP "^$1:? +\K\S+$" screen | tail -1; }

# Runs a line that ends in `# once per share`, once for each share holder.
per_share() {
    local count
    for ((count = 0; count < THRESHOLD; count++)); do "$@"; done
    keep_shares
}

# If commands have shown new shares since the last call, hands them to their holders.
keep_shares() {
    local pattern='^(Unseal |Recovery )?Key [0-9]+: +'
    grep -Eq "$pattern" screen || return 0
    sed -En "s/$pattern//p" screen >shares
    sed -Ei "/$pattern/d" screen
}

package_paths() {
    local machine="$HOME/machines/conclave-[0-9]"
    sed -e "s,$machine/data,/var/lib/conclave,g; s,$machine/backups,/var/backups/conclave,g" \
        -e "s,$machine/logs,/var/log/conclave,g; s,$machine,/etc/conclave,g"
}

ssh() { MACHINE=$1 "${@:2}"; }

sudo() {
    local directory=$HOME/machines/${MACHINE:?the block names no machine}
    [[ $1 != --preserve-env=* ]] || shift
    [[ $1 != -u ]] || shift 2
    mkdir -p "$directory"
    set -- "${@//\/etc\/conclave/$directory}"
    set -- "${@//\/var\/lib\/conclave/$directory/data}"
    set -- "${@//\/var\/backups\/conclave/$directory/backups}"
    case $* in
        'systemctl stop conclave') stop "$directory" TERM ;;
        'systemctl start conclave' | 'systemctl enable --now conclave') start "$directory" ;;
        'systemctl restart conclave') stop "$directory" TERM && start "$directory" ;;
        'conclaved setup'* | 'conclaved add-node'* | 'conclaved recover-admin'*) typed "$@" --dir "$directory" ;;
        'install -m 640 -g conclave '*) install -m 640 "${@:6}" ;;
        'install -m 600 -o conclave '*) install -m 600 "${@:6}" ;;
        *) typed "$@" ;;
    esac
}

# Returns when the node listens, as the unit of `Type=notify` does.
start() {
    conclaved server --config "$1" >>"$1.log" 2>&1 &
    echo $! >"$1.pid"
    disown
    until listens "$(port "$1")"; do
        kill -0 $! || { tail "$1.log" && return 1; }
        sleep 0.1
    done
}

# Returns when the node has released its data directory and both ports, which happens in any order.
stop() {
    [[ -f $1.pid ]] || return 0
    kill "-$2" "$(<"$1.pid")"
    rm "$1.pid"
    flock "$1/data/lock" true
    while listens "$(port "$1")" || listens $(($(port "$1") + 1)); do sleep 0.1; done
}

port() { echo $((PORT + 2 * ${1##*-})); }

listens() { (: <>"/dev/tcp/127.0.0.1/$1") 2>/dev/null; }

# The rest is for a page's `run:` comments, which cause the loss.

# Sets up a cluster with the administrator anna and the secret `secret/canary`. Each argument is a
# node's number, and after a colon any lines for its `storage` block. A second call adds nodes.
cluster() {
    local node number directory join=(--admin anna --safeguards)
    for node; do
        ((MEMBERS == 0)) || join=(--join "$(conclaved add-node --dir machines/conclave-1 | cut -sd "'" -f 2)")
        number=${node%%:*} directory=$HOME/machines/conclave-${node%%:*}
        conclaved setup --dir "$directory" --address "127.0.0.1:$(port "$number")" "${join[@]}" >setup.txt
        [[ $node != *:* ]] || sed -i "s/^  node_id .*/&\n${node#*:}/" "$directory/conclave.hcl"
        start "$directory"
        if [[ ! -f shares ]]; then
            cp setup.txt screen
            sed -n 's/^  Recovery share .: //p' setup.txt >shares
            eventually curl -fsk "https://127.0.0.1:$(port 1)/v1/sys/health"
            conclave login LINK
            conclave kv put secret/canary value=hello
        fi
        eventually is_healthy $((++MEMBERS))
        # A node that has joined issues its certificate a moment later.
        eventually curl -sS --cacert machines/conclave-1/data/tls/api-ca.crt "https://127.0.0.1:$(port "$number")/v1/sys/seal-status"
    done
}

# blank NUMBER [HCL [STORAGE_LINES]]: writes the configuration of a node that is set up by hand.
blank() {
    local directory=$HOME/machines/conclave-$1 api
    api=$(port "$1")
    [[ -f blank.crt ]] || openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=blank \
        -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE -keyout blank.key -out blank.crt
    mkdir -p "$directory"
    cat >"$directory/conclave.hcl" <<EOF
api_addr     = "https://127.0.0.1:$api"
cluster_addr = "127.0.0.1:$((api + 1))"
listener "tcp" {
  address       = "127.0.0.1:$api"
  tls_cert_file = "$HOME/blank.crt"
  tls_key_file  = "$HOME/blank.key"
}
storage "raft" {
  path    = "$directory/data"
  node_id = "127.0.0.1-$api"
  ${3:-}
}
${2:-}
EOF
}

# Starts a node from `blank`, with the same arguments, and points the CLI at it.
start_blank() {
    blank "$@"
    restart "$1"
    point_at "$1"
}

# Points the CLI at a machine, and makes it trust all of them.
point_at() {
    CONCLAVE_ADDR=https://127.0.0.1:$(port "$1")
    cat blank.crt machines/*/data/tls/api-ca.crt >trusted.crt 2>/dev/null || true
    export CONCLAVE_ADDR CONCLAVE_CACERT=$HOME/trusted.crt
}

# Prints a static seal's block for a key in the operator's directory.
static_seal() { echo "seal \"static\" { key_file = \"$HOME/$1\" }"; }

# Uses the root token that was shown last, once its cluster serves.
use_root_token() {
    CONCLAVE_TOKEN=$(shown '(Initial )?Root Token')
    export CONCLAVE_TOKEN
    eventually command conclave token lookup
}

restart() { MACHINE=conclave-$1 sudo systemctl restart conclave; }

is_sealed() { [[ $(command conclave status -format=json | jq .sealed) == true ]]; }

can_promote() { command conclave operator region promote -region="$1" -dry-run; }

is_healthy() {
    command conclave operator raft autopilot state -format=json |
        jq -e ".healthy and ([.servers[] | select(.ready and .role != \"learner\" or .role == \"tiebreaker\")] | length) == $1"
}

# Copies what an operator keeps elsewhere: the seal key, and the backups with a new one.
keep_copies() {
    conclave write -force sys/storage/raft/snapshot-auto/run/hourly
    mkdir backups
    cp machines/*/backups/*.snap backups
    cp machines/conclave-1/{seal.key,data/tls/api-ca.crt} .
}

# Waits until a machine has adopted the CA of the restored backup.
wait_for_ca() { eventually cmp api-ca.crt "machines/conclave-$1/data/tls/api-ca.crt"; }

# Stops the machines with these numbers as a power cut does.
crash() {
    local number
    for number; do stop "machines/conclave-$number" KILL; done
}

# Replaces them with empty ones.
destroy() {
    local number
    crash "$@"
    for number; do rm -r "machines/conclave-$number"; done
}
