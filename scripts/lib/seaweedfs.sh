#!/usr/bin/env bash
# Runs an S3 server for tests and benchmarks, with the bucket `ledgermq` and a made-up key.
#
#   scripts/lib/seaweedfs.sh FOLDER PORT
#
# The server takes the loopback ports from PORT to PORT+7, and replaces this process. The file
# FOLDER/ready appears once the bucket takes objects.
set -euo pipefail
folder=$1 port=$2
export AWS_ACCESS_KEY_ID=testkey AWS_SECRET_ACCESS_KEY=testsecret

put() {
    curl -fs --noproxy '*' --max-time 20 --aws-sigv4 aws:amz:us-east-1:s3 -u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" \
        -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' -X PUT "http://127.0.0.1:$port/$1" "${@:2}"
}

attend_server() {
    while kill -0 $$ 2>/dev/null; do
        if [ ! -e "$folder/ready" ]; then
            put ledgermq || true
            # A new server takes one object at once, and holds the next one for about 15 s.
            if put ledgermq/probe-1 -T "$0" && put ledgermq/probe-2 -T "$0"; then touch "$folder/ready" || true; fi
        fi
        sleep 0.5
    done
    # A killed server leaves its sockets behind.
    for used in $(seq "$port" $((port + 7))); do rm -f /tmp/seaweedfs-*-"$used".sock; done
}

attend_server &
exec weed -logtostderr=true server -dir="$folder" -ip=127.0.0.1 -master.telemetry=false -master.volumeSizeLimitMB=1024 \
    -volume.max=100 -volume.preStopSeconds=0 -s3 -s3.port="$port" -s3.port.iceberg=0 -s3.port.grpc=$((port + 1)) \
    -master.port=$((port + 2)) -master.port.grpc=$((port + 3)) -volume.port=$((port + 4)) \
    -volume.port.grpc=$((port + 5)) -filer.port=$((port + 6)) -filer.port.grpc=$((port + 7))
