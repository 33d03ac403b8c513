# Who may call reviews.
Kind = "service-intentions"
Name = "reviews"
Sources = [
  { Name = "frontpage", Action = "allow" },
  { Name = "details", Action = "deny" },
]
