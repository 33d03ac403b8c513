# Requests per second that each server accepts from all clients together.
Kind = "rate-limit"
Name = "global"
Config {
  Priority  = true
  ReadRate  = 20000
  WriteRate = 2000
}
