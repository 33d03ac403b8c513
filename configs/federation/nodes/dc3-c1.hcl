# The client agent of dc3. Load it with client.hcl.
datacenter  = "dc3"
node_name   = "c1"
bind_addr   = "127.0.3.8"
client_addr = "127.0.3.8"
retry_join  = ["127.0.3.1"]
