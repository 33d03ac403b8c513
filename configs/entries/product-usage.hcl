# Praetor reports no usage, whatever this entry says.
Kind    = "product-usage"
Name    = "global"
Enabled = false
