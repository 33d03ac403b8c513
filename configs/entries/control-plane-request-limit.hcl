# Requests per second that each server accepts from one source address, and with one token.
Kind = "control-plane-request-limit"
Name = "global"
Mode = "permissive"
ReadRate = 2000
WriteRate = 200
KV { WriteRate = 50 }
Tokens {
  ReadRate = 500
  WriteRate = 100
}
