#!/usr/bin/env bash
# Tests the alerts with promtool, and every query of the dashboards with Prometheus, an agent and proxies: test.sh WEFT
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$here/../../../..
tools=$("$root/scripts/prometheus.sh")
WEFT_ENVOY=$("$root/scripts/envoy.sh")
export WEFT_ENVOY

"$tools/promtool" check rules "$root/deploy/grafana/alerts.yaml"
"$tools/promtool" test rules "$here/alerts-test.yaml"
PYTHONPATH=$root/deploy/grafana:$here/../clients python3 -B "$here/check.py" "$1" "$tools/prometheus"
