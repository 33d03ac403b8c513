# Who may call frontpage.
Kind    = "service-intentions"
Name    = "frontpage"
Sources = [{ Name = "gateway", Action = "allow" }]
