# Server s1 of dc3. Load it with server.hcl.
datacenter  = "dc3"
node_name   = "s1"
bind_addr   = "127.0.3.1"
client_addr = "127.0.3.1"
retry_join  = ["127.0.3.1"]

bootstrap_expect = 1
