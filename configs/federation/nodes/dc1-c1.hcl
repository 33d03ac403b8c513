# The client agent of dc1. Load it with client.hcl.
datacenter  = "dc1"
node_name   = "c1"
bind_addr   = "127.0.1.8"
client_addr = "127.0.1.8"
retry_join  = ["127.0.1.1", "127.0.1.2", "127.0.1.3"]
