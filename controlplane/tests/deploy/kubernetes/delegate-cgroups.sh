#!/usr/bin/env bash
# Lets the test cluster start containers inside a container with cgroups v2. Needs root, and does nothing elsewhere.
# A group cannot both have processes and pass its controllers on to child groups. Only the root group of the whole machine is
# exempt, and a container's root group is not that one. So its processes move into the child group `init`.
set -euo pipefail
root=/sys/fs/cgroup

# cgroups v1 and the root group of the whole machine have no such file.
[ -e $root/cgroup.type ] || exit 0

# A process that starts during a move can stay behind, so it may take several rounds.
for _ in {1..50}; do
    mapfile -t processes <$root/cgroup.procs
    if [ ${#processes[@]} = 0 ]; then
        sed -E 's/[a-z_]+/+&/g' $root/cgroup.controllers >$root/cgroup.subtree_control
        exit 0
    fi

    mkdir -p $root/init
    for process in "${processes[@]}"; do
        # The process may have ended.
        echo "$process" 2>/dev/null >$root/init/cgroup.procs || true
    done
done
echo "cannot move these processes from $root to $root/init: ${processes[*]}. Is the container privileged?" >&2
exit 1
