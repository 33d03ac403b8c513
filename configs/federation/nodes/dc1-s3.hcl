# Server s3 of dc1. Load it with server.hcl.
datacenter  = "dc1"
node_name   = "s3"
bind_addr   = "127.0.1.3"
client_addr = "127.0.1.3"
retry_join  = ["127.0.1.1", "127.0.1.2", "127.0.1.3"]

bootstrap_expect = 3
