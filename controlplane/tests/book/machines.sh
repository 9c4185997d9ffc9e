# Functions for the generated script of a page (see main.rs), which sources this file. The script runs in separate
# namespaces: all processes, mounts and devices are removed when it ends.
#
# A simulated machine has its own network, host name, /etc, /var and home directory, with the address 10.0.0.N and
# loopback. All machines are on one bridge and share the folder $shared. Programs in ~/bin exist on one machine only.
# Processes that `terminal` has started run until the end of the page.
#
#   machine NAME                      adds a machine
#   run MACHINE LINE <<'X'            runs commands in order; the page fails at the first error. Output: ~/.output
#   terminal MACHINE LINE PORT <<'X'  starts commands and waits until a process listens on the port
#   steady MACHINE LINE <<'X'         repeats commands until the page ends; none may fail
#   file MACHINE LINE NAME <<'X'      writes a file
#
# Expects: $page (name for messages), $work (empty directory), $tools (directory with weft and envoy), $clone.
set -euo pipefail

declare -A holder address
count=0

ip link set lo up
mount -t tmpfs machines "$work"
mkdir -p "$work/logs" "$work/shared"

# A replacement for `systemctl stop`, `restart` and `kill --signal KILL` of weft's or Consul's agent, which `terminal`
# has started. A killed agent is started again, as with `Restart=on-failure`.
cat >"$tools/systemctl" <<'SYSTEMCTL'
#!/bin/bash
set -eu
signal=TERM
[ "$1" != kill ] || signal=KILL
for pid in $(pidof "${!#}"); do
    [ "$(readlink "/proc/$pid/ns/net")" = "$(readlink /proc/self/ns/net)" ] || continue
    # A command of a steady block can have ended by now.
    mapfile -d '' -t words 2>/dev/null <"/proc/$pid/cmdline" || continue
    if [ "${words[1]:-}" = agent ]; then
        kill -$signal "$pid"
        tail --pid="$pid" -s 0.05 -f /dev/null
        [ "$1" != stop ] || exit 0
        setsid "${words[@]}" >>~/restarted.log 2>&1 </dev/null &
        until curl -sf -o /dev/null http://127.0.0.1:8500/v1/status/leader; do
            kill -0 $! || { cat ~/restarted.log; exit 1; }
            sleep 0.05
        done
        exit 0
    fi
done
echo "no agent of ${!#} runs on this machine"
exit 1
SYSTEMCTL
chmod +x "$tools/systemctl"

# A replacement for `ssh MACHINE COMMAND`.
cat >"$tools/ssh" <<'SSH'
#!/bin/bash
set -eu
root=$shared/../$1
shift
exec nsenter --target "$(cat "$root/pid")" --mount --net --uts env -i --chdir="$root/home" PATH="$PATH" bash -c "$*"
SSH
chmod +x "$tools/ssh"

machine() {
    local name=$1 root=$work/$1 ready
    count=$((count + 1))
    address[$name]=10.0.0.$count
    mkdir -p "$root"/{etc/weft.d,var/lib/weft,var/backups/weft,var/tmp,home}
    # The user who runs the test owns the copies and can change them. Files that only root can read are skipped.
    cp -r /etc/. "$root/etc" 2>/dev/null || true
    ln -s "$clone/scripts" "$root/home/scripts"
    ready=$root/ready
    unshare --mount --net --uts --propagation private bash -c '
        root=$1 name=$2
        hostname "$name"
        ip link set lo up
        mount --bind "$root/etc" /etc
        mount --bind "$root/var" /var
        touch "$root/ready"
        exec sleep infinity' machine "$root" "$name" &
    holder[$name]=$!
    echo $! >"$root/pid"
    until [ -e "$ready" ]; do sleep 0.01; done
    if [ "$count" = 1 ]; then
        ip link add weft0 type bridge
        ip link set weft0 up
    fi
    ip link add "veth$count" type veth peer name eth0 netns "${holder[$name]}"
    ip link set "veth$count" master weft0 up
    inside "$name" ip addr add "${address[$name]}/24" dev eth0
    inside "$name" ip link set eth0 up
    inside "$name" ip route add default dev eth0
}

# Runs one command on a machine.
inside() {
    local name=$1
    shift
    nsenter --target "${holder[$name]}" --mount --net --uts \
        env --chdir="$work/$name/home" HOME="$work/$name/home" shared="$work/shared" PATH="$work/$name/home/bin:$tools:$PATH" "$@"
}

# Writes the commands on standard input to a file and prints its path: script MACHINE LINE. Exported variables are
# passed on to the next block of the machine, as in one shell.
script() {
    local file=$work/logs/$1-$2.sh
    {
        echo "set -euo pipefail; ! [ -e ~/.exported ] || source ~/.exported"
        cat
        ! [ "${FUNCNAME[1]}" = run ] || echo "export -p | grep -v ' PWD=' >~/.exporting; mv ~/.exporting ~/.exported"
    } >"$file"
    echo "$file"
}

failed() {
    echo "FAILED: $page:$1, on $2" >&2
    for log in $(ls -tr "$work"/logs/*.log); do
        [ -s "$log" ] && printf -- '--- %s\n' "$(basename "$log")" && tail -n 25 "$log"
    done >&2
    exit 1
}

run() {
    local file
    file=$(script "$1" "$2")
    inside "$1" timeout 120 bash "$file" </dev/null >"${file%.sh}.log" 2>&1 || failed "$2" "$1"
    ln -sf "${file%.sh}.log" "$work/$1/home/.output"
}

terminal() {
    local file deadline=$((SECONDS + 60))
    file=$(script "$1" "$2")
    { inside "$1" bash "$file" </dev/null >"${file%.sh}.log" 2>&1 || echo "$2 $1" >>"$work/logs/ended"; } &
    until inside "$1" bash -c "exec 3<>/dev/tcp/127.0.0.1/$3 || exec 3<>/dev/tcp/${address[$1]}/$3" 2>/dev/null; do
        kill -0 $! 2>/dev/null && [ $SECONDS -lt $deadline ] || failed "$2" "$1"
        sleep 0.05
    done
}

# A failed repetition stops the loop; `finish` reports it at the end of the page.
steady() {
    local file
    file=$(script "$1" "$2")
    while inside "$1" timeout 10 bash "$file" </dev/null >"${file%.sh}.log" 2>&1; do
        date +%s.%N >>"$work/logs/$1-$2.times"
        sleep 0.05
    done &
    watchers+=("$! $1 $2")
}
watchers=()

# Ends the page: fails if a terminal has exited with an error or a steady block has failed. Waits for one more run of
# each steady block.
finish() {
    ! [ -e "$work/logs/ended" ] || failed $(head -n 1 "$work/logs/ended")
    local watcher pid name line times before
    for watcher in "${watchers[@]}"; do
        read -r pid name line <<<"$watcher"
        times=$work/logs/$name-$line.times
        before=$(cat "$times" 2>/dev/null | wc -l)
        until [ "$(cat "$times" 2>/dev/null | wc -l)" -gt "$((before + 1))" ]; do
            kill -0 "$pid" 2>/dev/null || failed "$line" "$name"
            sleep 0.05
        done
    done
}

file() {
    mkdir -p "$work/$1/home"
    inside "$1" bash -c 'mkdir -p "$(dirname "$1")" && cat >"$1"' file "$3"
}
