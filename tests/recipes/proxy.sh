#!/usr/bin/env bash
# The PostgreSQL example calls Patroni directly, although its pod has proxy variables. Nothing is sent.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../examples/postgresql"

export POD_NAME=postgres-0 POD_IP=127.0.0.2 HANDOVER_PASSWORD=unused
export {http_proxy,HTTP_PROXY}=http://127.0.0.3:3128 {no_proxy,NO_PROXY}=127.0.0.0/8
python3 -B - <<'PYTHON'
import sys

import handover


def stop_before_connecting(event, arguments):
    if event == "http.client.connect":
        sys.exit(None if arguments[1:] == (handover.POD_IP, 8008) else f"proxy: the password would go to {arguments[1:]}")


sys.addaudithook(stop_before_connecting)
handover.patroni("/cluster")
sys.exit("proxy: the example made no call")
PYTHON
