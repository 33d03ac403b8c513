# Services exported to peers. The entry is named after its partition.
Kind = "exported-services"
Name = "default"
Services = [{ Name = "api" Consumers = [{ Peer = "partner" }] }]
