# For the servers of a secondary: they replicate ACLs and config entries, get their mesh CA signed, and publish their gateways.
acl      = "write"
operator = "write"
