#!/bin/sh
# The programs of the stack, for BusyBox. A server answers with its name and its caller's address, and records intruders.
# usage: app serve NAME PORT | call ADDRESS [QUERY] | passive HOST PORT NEW_PORT | repeat ADDRESS
#            | work PEER | intrude ADDRESS...
call() { timeout 10 wget -qO- "http://$1/cgi-bin/app?${2:-}"; }

case ${1:-} in
    serve) NAME=$2 exec httpd -f -p "0.0.0.0:$3" -h /www ;;
    call) call "$2" "${3:-}" ;;
    # As in passive FTP, the server opens a port for one transfer.
    passive) call "$2:$3" "$4" >/dev/null && call "$2:$4" ;;
    repeat) until [ -e /log/enough ]; do call "$2" || echo "failed: $2"; done >>/log/repeated 2>&1 ;;
    work)
        call db:5000 >/log/first 2>&1
        until [ -e /log/moved ]; do
            for address in api:8000 db:5000 "$2:8080"; do call "$address" || echo "failed: $address"; done >>/log/calls 2>&1
            sleep 0.1
        done
        exec sleep 1d
        ;;
    intrude)
        shift
        while sleep 0.1; do
            [ -e /log/intrude ] || continue
            for address; do call "$address" intruder >/dev/null 2>&1 & done
            [ -z "${DATAGRAMS_TO:-}" ] || timeout 1 tftp -g -r intruder -l - "$DATAGRAMS_TO" 7000 >/dev/null 2>&1 &
            echo "$@" >>/log/attempts
        done
        ;;
    *)
        [ "${QUERY_STRING:-}" != intruder ] || echo "$(date) $NAME ${REMOTE_ADDR:-}" >>/log/intruders
        case ${QUERY_STRING:-} in [0-9]*)
            nc -l -p "$QUERY_STRING" -e httpd -i -h /www </dev/null >/dev/null 2>&1 &
            until netstat -ltn | grep -q ":$QUERY_STRING "; do :; done
            ;;
        esac
        printf 'Content-Type: text/plain\r\n\r\n%s %s\n' "$NAME" "${REMOTE_ADDR:-}"
        ;;
esac
