# The listener of the API gateway.
Kind      = "api-gateway"
Name      = "gateway"
Listeners = [{ Name = "http", Port = 19080, Protocol = "http" }]
