#!/bin/sh
# The image's entry point, with the conventions of Consul's image:
#
#   agent ARGS...        runs an agent with /consul/data and /consul/config
#   SUBCOMMAND ARGS...   runs that subcommand
#   -c FILE ARGS...      runs the built-in proxy with Envoy's command line, as Nomad passes it
#   anything else        runs as given
#
# CONSUL_LOCAL_CONFIG is JSON for /consul/config/local.json. CONSUL_BIND_INTERFACE and CONSUL_CLIENT_INTERFACE name the network
# interfaces whose addresses become -bind and -client. CONSUL_DATA_DIR and CONSUL_CONFIG_DIR move the two directories.
set -eu

data_dir=${CONSUL_DATA_DIR:-/consul/data}
config_dir=${CONSUL_CONFIG_DIR:-/consul/config}

if [ -n "${CONSUL_LOCAL_CONFIG:-}" ]; then
  printf '%s\n' "$CONSUL_LOCAL_CONFIG" >"$config_dir/local.json"
fi

case ${1:-} in
  agent)
    shift
    [ -z "${CONSUL_CLIENT_INTERFACE:-}" ] || set -- "-client={{ GetInterfaceIP \"$CONSUL_CLIENT_INTERFACE\" }}" "$@"
    [ -z "${CONSUL_BIND_INTERFACE:-}" ] || set -- "-bind={{ GetInterfaceIP \"$CONSUL_BIND_INTERFACE\" }}" "$@"
    exec consul agent -data-dir="$data_dir" -config-dir="$config_dir" "$@"
    ;;
  '' | -*) exec consul "$@" ;;
esac

if consul --help 2>&1 | sed -n 's/^    \([a-z0-9-]*\) .*/\1/p' | grep -qxF -- "$1"; then
  exec consul "$@"
fi
exec "$@"
