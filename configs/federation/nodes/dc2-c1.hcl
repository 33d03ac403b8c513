# The client agent of dc2. Load it with client.hcl.
datacenter  = "dc2"
node_name   = "c1"
bind_addr   = "127.0.2.8"
client_addr = "127.0.2.8"
retry_join  = ["127.0.2.1"]
