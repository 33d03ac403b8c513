# All services speak HTTP, and call other datacenters through the mesh gateways of their own.
Kind = "proxy-defaults"
Name = "global"
Config { protocol = "http" }
MeshGateway { Mode = "local" }
