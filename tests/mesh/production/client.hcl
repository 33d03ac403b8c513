# For the proxies on this host.
ports {
  grpc = 8502
}
