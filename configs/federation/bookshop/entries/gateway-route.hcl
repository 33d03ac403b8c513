# Sends the API gateway's requests to frontpage.
Kind    = "http-route"
Name    = "bookshop"
Parents = [{ Kind = "api-gateway", Name = "gateway" }]
Rules   = [{ Services = [{ Name = "frontpage" }] }]
