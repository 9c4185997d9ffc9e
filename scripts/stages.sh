# shellcheck shell=bash
# Runs named stages and prints a table of their results and times. .ci/run and nightly.sh source this file, and set
# `results` to a folder, which gets the table's rows and a log for each stage.

# Stages in the background ignore Ctrl-C.
trap 'trap - INT; kill 0' INT

# Runs a command as a stage: stage NAME COMMAND... Each line of output begins with the name, because stages may overlap.
stage() {
    local name=$1 start=$SECONDS result=passed
    shift
    { "$@" 2>&1 </dev/null | tee "${results:?}/$name.log" | sed -u "s/^/[$name] /"; } || result=FAILED
    local took=$((SECONDS - start))
    printf '%-17s %-7s %3d min %02d s\n' "$name" $result $((took / 60)) $((took % 60)) | tee -a "$results/table"
    [ $result = passed ]
}

# Prints the end of the log of each failed stage, then the table. Fails if a stage has failed.
report() {
    local name failed
    mapfile -t failed < <(awk '$2 == "FAILED" { print $1 }' "${results:?}/table")
    for name in "${failed[@]}"; do
        printf '\n== the end of %s\n' "$results/$name.log"
        tail -n 60 "$results/$name.log"
    done
    echo
    cat "$results/table"
    printf '%-25s %3d min %02d s\n' "this run" $((SECONDS / 60)) $((SECONDS % 60))
    [ ${#failed[@]} = 0 ]
}
