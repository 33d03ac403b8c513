# Splits the requests between the versions of reviews.
Kind = "service-splitter"
Name = "reviews"
Splits = [
  { Weight = 50, ServiceSubset = "v1" },
  { Weight = 30, ServiceSubset = "v2" },
  { Weight = 20, ServiceSubset = "v3" },
]
