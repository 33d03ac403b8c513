# For every agent: deny whatever no token or intention allows. Keep the agent's tokens in a file of their own, with mode 0600.
acl {
  enabled        = true
  default_policy = "deny"
}
