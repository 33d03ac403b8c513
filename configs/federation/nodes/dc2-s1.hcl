# Server s1 of dc2. Load it with server.hcl.
datacenter  = "dc2"
node_name   = "s1"
bind_addr   = "127.0.2.1"
client_addr = "127.0.2.1"
retry_join  = ["127.0.2.1"]

bootstrap_expect = 1
