# Who may call details.
Kind    = "service-intentions"
Name    = "details"
Sources = [{ Name = "frontpage", Action = "allow" }]
