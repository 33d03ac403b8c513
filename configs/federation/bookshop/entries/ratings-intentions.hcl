# Who may call ratings.
Kind    = "service-intentions"
Name    = "ratings"
Sources = [{ Name = "reviews", Action = "allow" }]
