#!/bin/sh
# Runs two peered clusters, and a service in one with an upstream in the other, connected through mesh gateways.
# Usage: peers.sh up|down
# Data, logs and PID files go to ./mesh. PRAETOR and ENVOY override the binaries. Without Envoy, the built-in proxy runs.
# The application is Python's web server.
set -eu
praetor=${PRAETOR:-praetor}
dir=$PWD/mesh
east=127.0.0.31
west=127.0.0.32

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
  curl -fsS "http://$2:8500/v1/health/connect/$1?passing" | grep -q "$1"
}

# Starts a server and its mesh gateway.
cluster() {
  start "$1" "$praetor" agent -server -bootstrap -datacenter "$1" -node "$1" -data-dir "$dir/$1" \
    -bind "$2" -client "$2" -dns-port -1 -grpc-port 8502 -grpc-tls-port 8503 -hcl 'connect { enabled = true }'
  until_it_works "$praetor" connect ca get-config -http-addr="$2:8500"
  start "gateway-$1" "$praetor" connect gateway -mesh -register -http-addr="$2:8500" \
    -address "$2:9443" -wan-address "$2:9443"
}

sidecar() {
  start "envoy-$1" "$praetor" connect envoy -http-addr="$2:8500" -grpc-addr="$2:8502" \
    -sidecar-for "$1" -admin-bind "127.0.0.1:$3" ${ENVOY:+-envoy-binary "$ENVOY"}
}

case "${1:-}" in
up)
  mkdir -p "$dir/counting"
  echo 42 > "$dir/counting/index.html"
  start app python3 -m http.server 19003 --bind 127.0.0.1 --directory "$dir/counting"
  cluster east $east
  cluster west $west
  # Create the peering only if an earlier run has not, because it survives a restart.
  if ! "$praetor" peering read -http-addr=$east:8500 -name west > /dev/null 2>&1; then
    token=$("$praetor" peering generate-token -http-addr=$east:8500 -name west)
    "$praetor" peering establish -http-addr=$west:8500 -name east -peering-token "$token"
  fi
  here=$(CDPATH='' cd "$(dirname "$0")" && pwd)
  "$praetor" services register -http-addr=$east:8500 "$here/counting.hcl"
  "$praetor" services export -http-addr=$east:8500 -name counting -consumer-peers west
  "$praetor" services register -http-addr=$west:8500 "$here/dashboard-peer.hcl"
  sidecar counting $east 19401
  sidecar dashboard $west 19402
  # An instance gets no traffic until its proxy's health check passes. The check runs every 10 s.
  until_it_works healthy counting $east
  until_it_works curl -fsS http://127.0.0.1:5050
  cat << EOF
The dashboard in west reaches the counting service of its peer east through local port 5050. Try:
  curl http://127.0.0.1:5050
  praetor peering read -http-addr=$west:8500 -name east
  praetor connect explain -http-addr=$west:8500 dashboard peer:east/counting
  praetor peering delete -http-addr=$east:8500 -name west
  curl http://127.0.0.1:5050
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
