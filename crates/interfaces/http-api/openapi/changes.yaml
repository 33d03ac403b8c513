title: Change queries
about: >-
  These routes return only the rows of a listing that changed after `index`, and wait until there are any. Without `index`, they return all rows.
  They are not in Consul.

operations:
  GET /v1/changes/kv/{prefix}:
    id: changes_kv
    summary: Read the entries with a prefix that changed after an index
    acl: &keys filtered by key:read; key:list on the prefix if `acl.enable_key_list_policy` is set
    with: [epoch, relist]
    params:
      prefix: string | The prefix, which may be empty.
    responses:
      "200": KVChanges | The changes; none if the wait timed out.
      "410": &gone text/plain | The changes are unknown, and `X-Consul-Reason` says why. Repeat the request without `index`.
  GET /v1/changes/keys/{prefix}:
    id: changes_keys
    summary: Read the keys with a prefix that were created or deleted after an index
    acl: *keys
    with: [epoch, relist]
    params:
      prefix: string | The prefix, which may be empty.
      separator: string | Cuts each name after the first such separator that follows the prefix.
    responses:
      "200": KeyChanges | The changes; none if the wait timed out.
      "410": *gone
  GET /v1/changes/service/{service}:
    id: changes_service
    summary: Read the instances of a service that changed after an index
    acl: filtered by service:read and node:read
    with: [epoch, relist, tag, filter, node-meta, peer]
    params: &instances
      service: string | Service name.
      passing: boolean | Only instances whose checks all pass. Without a value, true.
    responses:
      "200": ServiceChanges | The changes of `GET /v1/health/service/{service}`.
      "410": *gone
  GET /v1/changes/connect/{service}:
    id: changes_connect
    summary: Read the mesh instances of a service that changed after an index
    acl: service:read on the service; filtered by service:read and node:read
    with: [epoch, relist, filter, node-meta, peer]
    params: *instances
    responses:
      "200": ServiceChanges | The changes of `GET /v1/health/connect/{service}`.
      "410": *gone

objects:
  ChangesPosition:
    about: Fields common to all responses to change queries.
    fields:
      Index!: uint64 | The `index` of the next request.
      Epoch!: string | The `epoch` of the next request.
      ModifyIndex!: uint64 | The index of the listing's last change; 0 if it has not changed.
      Full!: boolean | Whether `Changed` is the whole listing, which replaces the client's rows.
  KVChanges:
    about: The changes of the entries with a prefix.
    extends: [ChangesPosition]
    fields:
      Changed!: KVEntry[] | Entries that were created or modified.
      Deleted!: string[] | Keys that were deleted.
  KeyChanges:
    about: The changes of the names with a prefix.
    extends: [ChangesPosition]
    fields:
      Changed!: string[] | Keys that were created, or their folders.
      Deleted!: string[] | Keys and folders that no longer exist.
  ServiceChanges:
    about: The changes of a service's instances.
    extends: [ChangesPosition]
    fields:
      Changed!: ServiceHealth[] | Instances that entered the listing, or whose node, service or checks changed.
      Deleted!: InstanceName[] | Instances that were deregistered or no longer match the request.
  InstanceName:
    about: Identifies a service instance within a namespace.
    fields:
      Node!: string | Node name.
      ServiceID!: string | Service ID.
