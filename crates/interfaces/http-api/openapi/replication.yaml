title: KV replication
about: A secondary datacenter's read-only replicas of prefixes of the primary. These routes are not in Consul.

operations:
  GET /v1/kv-replication/prefixes:
    id: replication_prefixes
    summary: List the replicated prefixes
    acl: operator:read, or filtered by key:read
    with: [consistency]
    headers: [query]
    responses:
      "200": KVReplica[] | The prefixes of the namespace.
  PUT /v1/kv-replication/prefix/{prefix}:
    id: replication_enable
    summary: Replicate a prefix from the primary datacenter
    acl: &operator operator:write, and key:write on everything below the prefix
    params:
      prefix: string | The prefix, which may be empty. It cannot overlap another one.
      overwrite: boolean | Lets replication replace and delete existing local keys. Without a value, true.
    responses:
      "200": boolean | Always true.
  DELETE /v1/kv-replication/prefix/{prefix}:
    id: replication_disable
    summary: Stop replicating a prefix
    about: Its keys stay, and become writable.
    acl: *operator
    params:
      prefix: string | The prefix.
    responses:
      "200": boolean | Always true.

objects:
  KVReplica:
    about: A replicated prefix.
    fields:
      Prefix!: string | The prefix.
      Ready!: boolean | Whether all keys have been replicated once.
      PrimaryIndex: uint64 | The index of the primary datacenter at `LastSync`.
      LastSync: time | When the replica equalled the primary. It is updated with each change, and about once a minute.
