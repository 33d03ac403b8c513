# An exception from the protocol in proxy-defaults.
Kind     = "service-defaults"
Name     = "db"
Protocol = "tcp"
