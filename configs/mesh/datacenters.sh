#!/bin/sh
# Runs a service with an upstream in a second local datacenter, connected through mesh gateways.
# Usage: datacenters.sh up|down
# Data, logs and PID files go to ./mesh. PRAETOR and ENVOY override the binaries. Without Envoy, the built-in proxy runs.
# The application is Python's web server.
set -eu
praetor=${PRAETOR:-praetor}
dir=$PWD/mesh

start() {
  name=$1
  shift
  "$@" > "$dir/$name.log" 2>&1 &
  echo $! > "$dir/$name.pid"
}

# Retries a command until it succeeds.
until_it_works() {
  for _ in $(seq 100); do
    if "$@" > /dev/null 2>&1; then return; fi
    sleep 0.3
  done
  echo "this does not work: $*" >&2
  exit 1
}

healthy() {
  curl -fsS "http://$2/v1/health/connect/$1?passing" | grep -q "$1"
}

agent() {
  start "$1" "$praetor" agent -server -bootstrap -datacenter "$1" -node "$1" -data-dir "$dir/$1" \
    -bind "$2" -client "$2" -dns-port -1 -grpc-port 8502 -grpc-tls-port -1 \
    -hcl 'primary_datacenter = "dc1" connect { enabled = true }' ${3:+-retry-join-wan "$3"}
  until_it_works "$praetor" connect ca get-config -http-addr="$2:8500"
}

case "${1:-}" in
up)
  mkdir -p "$dir/counting"
  echo 42 > "$dir/counting/index.html"
  start app python3 -m http.server 19003 --bind 127.0.0.1 --directory "$dir/counting"
  agent dc1 127.0.0.21
  agent dc2 127.0.0.22 127.0.0.21
  for ip in 127.0.0.21 127.0.0.22; do
    start "gateway-$ip" "$praetor" connect gateway -mesh -register -http-addr="$ip:8500" \
      -address "$ip:9443" -wan-address "$ip:9443"
  done
  here=$(CDPATH='' cd "$(dirname "$0")" && pwd)
  "$praetor" services register -http-addr=127.0.0.21:8500 "$here/counting.hcl"
  "$praetor" services register -http-addr=127.0.0.22:8500 "$here/dashboard.hcl"
  start envoy-counting "$praetor" connect envoy -http-addr=127.0.0.21:8500 -grpc-addr=127.0.0.21:8502 \
    -sidecar-for counting -admin-bind 127.0.0.1:19401 ${ENVOY:+-envoy-binary "$ENVOY"}
  start envoy-dashboard "$praetor" connect envoy -http-addr=127.0.0.22:8500 -grpc-addr=127.0.0.22:8502 \
    -sidecar-for dashboard -admin-bind 127.0.0.1:19402 ${ENVOY:+-envoy-binary "$ENVOY"}
  # An instance gets no traffic until its proxy's health check passes. The check runs every 10 s.
  until_it_works healthy counting 127.0.0.21:8500
  until_it_works curl -fsS http://127.0.0.1:5050
  cat << EOF
The dashboard in dc2 reaches the counting service in dc1 through local port 5050. Try:
  curl http://127.0.0.1:5050
  praetor intention create -http-addr=127.0.0.22:8500 -deny dashboard counting
  curl http://127.0.0.1:5050
  praetor intention delete -http-addr=127.0.0.22:8500 dashboard counting
  praetor connect explain -http-addr=127.0.0.22:8500 dashboard counting
EOF
  ;;
down)
  for file in "$dir"/*.pid; do
    [ -f "$file" ] || continue
    kill "$(cat "$file")" 2> /dev/null || true
    rm "$file"
  done
  ;;
*)
  echo "usage: $0 up|down" >&2
  exit 2
  ;;
esac
