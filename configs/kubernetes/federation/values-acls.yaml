# Adds ACLs to values.yaml.
global:
  acls:
    manageSystemACLs: true
    createReplicationToken: true
