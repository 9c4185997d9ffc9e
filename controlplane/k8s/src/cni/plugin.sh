#!/bin/sh
# weft's CNI plugin. CRI-O deletes a pod with the plugins that it was created with, so this script stays after weft has been
# removed, and then does nothing. It can be deleted when the node has no pod from the time of the installation.
config=
while IFS= read -r line || [ -n "$line" ]; do config=$config$line; done
case $CNI_COMMAND in
    VERSION)
        version=${config#*\"cniVersion\":}
        printf '{"cniVersion":%s,"supportedVersions":%s}\n' "${version%%[,\}]*}" '@VERSIONS@'
        ;;
    ADD)
        # A pod with such a file has no init container that would wait for its proxy.
        uid=${CNI_ARGS#*K8S_POD_UID=}
        export WEFT_CNI_REQUIRED=
        [ ! -f "$0.pods/${uid%%;*}" ] || WEFT_CNI_REQUIRED=true
        if ! result=$(cd "$0.d" && printf %s "$config" | @COMMAND@ k8s cni plugin); then
            if [ -n "$WEFT_CNI_REQUIRED" ]; then
                echo '{"cniVersion":"1.0.0","code":11,"msg":"the pod is in the mesh, and the agent of weft does not run yet"}'
                exit 1
            fi
            # Pass on the result of the previous plugin. Runtimes sort the keys, so it is the last one before "type".
            result=${config#*\"prevResult\":}
            result=${result%,\"type\":*}
        fi 2>/dev/null
        printf '%s\n' "$result"
        ;;
esac
