#!/bin/sh
# Runs two versions of an API behind an ingress gateway, with L7 routing and traffic splitting.
# Usage: canary.sh up|down
# Data, logs and PID files go to ./canary. PRAETOR and ENVOY override the binaries. The applications are Python's web server.
set -eu
praetor=${PRAETOR:-praetor}
dir=$PWD/canary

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
  curl -fsS "http://127.0.0.1:8500/v1/health/connect/api?passing" | grep -q "$1"
}

case "${1:-}" in
up)
  here=$(CDPATH='' cd "$(dirname "$0")" && pwd)
  mkdir -p "$dir"
  start agent "$praetor" agent -dev
  until_it_works "$praetor" connect ca get-config
  for version in 1 2; do
    mkdir -p "$dir/v$version/api"
    echo "version $version" | tee "$dir/v$version/index.html" > "$dir/v$version/api/index.html"
    start "app-$version" python3 -m http.server "1910$version" --bind 127.0.0.1 --directory "$dir/v$version"
    "$praetor" services register "$here/api-v$version.hcl"
  done
  for entry in defaults resolver splitter router ingress; do
    "$praetor" config write "$here/entries/$entry.hcl"
  done
  for version in 1 2; do
    start "envoy-$version" "$praetor" connect envoy -sidecar-for "api-$version" \
      -admin-bind "127.0.0.1:1950$version" ${ENVOY:+-envoy-binary "$ENVOY"}
  done
  start ingress "$praetor" connect envoy -gateway=ingress -register -service web -address 127.0.0.1:8443 \
    -admin-bind 127.0.0.1:19500 ${ENVOY:+-envoy-binary "$ENVOY"}
  # An instance gets no traffic until its proxy's health check passes. The check runs every 10 s.
  until_it_works healthy api-1
  until_it_works healthy api-2
  until_it_works curl -fsS http://127.0.0.1:8080/
  cat << EOF
The ingress gateway on port 8080 serves version 1 by default, and version 2 with ?x-version=2. Try:
  curl http://127.0.0.1:8080/
  curl http://127.0.0.1:8080/?x-version=2
  praetor config write "$here/entries/splitter-all-new.hcl"
  curl http://127.0.0.1:8080/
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
