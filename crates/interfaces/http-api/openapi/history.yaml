title: KV history
about: Earlier versions of the keys under chosen prefixes. A request about other keys has the status 400. These routes are not in Consul.

operations:
  GET /v1/kv-history/prefixes:
    id: history_prefixes
    summary: List the prefixes that have a history
    acl: operator:read, or filtered by key:read
    with: [consistency]
    headers: [query]
    responses:
      "200": KVHistoryPrefix[] | The prefixes of the namespace.
  PUT /v1/kv-history/prefix/{prefix}:
    id: history_enable
    summary: Keep the history of a prefix, or change its retention
    acl: &operator operator:write, and key:write on everything below the prefix
    params: &prefix
      prefix: string | The prefix, which may be empty. It cannot overlap another one.
    body: KVHistoryRetention?
    responses:
      "200": boolean | Always true.
  DELETE /v1/kv-history/prefix/{prefix}:
    id: history_disable
    summary: Discard the history of a prefix, and stop keeping it
    acl: *operator
    params: *prefix
    responses:
      "200": boolean | Always true.
  GET /v1/kv-history/versions/{key}:
    id: history_versions
    summary: List the versions of a key
    acl: key:read on the key. Listings are filtered by it, and need key:list if `acl.enable_key_list_policy` is set
    with: [consistency]
    headers: [query]
    params:
      key: string | The key, or with `recurse` a prefix.
      recurse: flag | Lists all keys with the prefix that have a recorded change, including deleted ones.
    responses:
      "200": KVVersion[] | By key, beginning with its current version.
  DELETE /v1/kv-history/versions/{key}:
    id: history_purge
    summary: Remove earlier versions of a key
    about: The current value is never removed.
    acl: operator:write, and key:write on the key or on everything below the prefix
    params:
      key: string | The key, or with `recurse` a prefix.
      recurse: flag | Purges all keys with the prefix.
      through: uint64 | Keeps the versions after this index.
    responses:
      "200": KVHistoryPurged | The result.
  GET /v1/kv-history/entry/{key}:
    id: history_entry
    summary: Read a key as it was at an index
    acl: key:read on the key
    with: [consistency]
    params:
      key: string | The key.
      at!: uint64 | Any index; it need not be that of a version.
      raw: flag | Returns only the value.
    responses:
      "200": KVEntry + text/plain | The entry, or its value with `raw`.
      "404": empty | The key did not exist then.
      "410": &gone text/plain | The history does not reach back to that index.
  GET /v1/kv-history/diff/{key}:
    id: history_diff
    summary: Compare two versions of a key
    acl: key:read on the key
    with: [consistency]
    params:
      key: string | The key.
      from!: uint64 | The index of the old version.
      to: uint64 | The index of the new version. By default the current one.
    responses:
      "200": text/plain | A unified diff; empty if the values and flags are equal.
      "410": *gone
  PUT /v1/kv-history/revert/{key}:
    id: history_revert
    summary: Give a key, or all keys under a prefix, the value and flags that they had at an index
    about: >-
      This is an ordinary write with check-and-set. It deletes a key that did not exist then. With `recurse`, it takes several
      transactions, and can be repeated after an interruption.
    acl: key:write on the key
    params:
      key: string | The key, or with `recurse` the prefix.
      to: uint64 | The index. Required without `recurse`.
      recurse: flag | Revert all keys under the prefix, which one history must cover.
      at: string | With `recurse`, the index or a time in RFC 3339. Required then.
      deleted-only: flag | With `recurse`, write only the keys that are missing now.
      dry-run: flag | With `recurse`, change nothing.
      cas: uint64 | The key's current `ModifyIndex`, or 0 if it is deleted. By default the one at the start of the request.
    responses:
      "200": boolean or KVReverted | False if `cas` did not match. With `recurse`, what was changed.
      "410": *gone

objects:
  KVHistoryRetention:
    about: The bounds of a history. A field that a request omits keeps its value, or gets its default.
    fields:
      MaxVersions: uint64 | Earlier versions of each key. By default 10.
      MaxAge: duration | How long a version is kept after it was replaced. By default `720h`.
      MaxBytes: uint64 | Size of the whole history. By default 16 MiB.
  KVHistoryPrefix:
    about: A prefix that has a history.
    extends: [KVHistoryRetention]
    fields:
      Prefix!: string | The prefix.
      Changes!: uint64 | Writes and deletions on record.
      Bytes!: uint64 | Size of the recorded changes.
  KVVersion:
    about: A version of a key, without its value.
    fields:
      Key!: string | The key.
      Index!: uint64 | The index of the write.
      Deleted!: boolean | Whether it deleted the key.
      Size!: uint64 | The length of the value.
      Time: time | When it was written. Absent if that is not on record.
      AccessorID: string | The token that wrote it.
  KVHistoryPurged:
    about: The result of a purge.
    fields:
      Purged!: uint64 | The number of versions that were removed.
  KVReverted:
    about: The result of reverting a prefix.
    fields:
      Index!: uint64 | The index that the keys were returned to.
      Earliest!: boolean | Whether no write at or before the given time is on record, so that the earliest known state was used.
      Complete!: boolean | Whether all writes after `Index` are on record. Otherwise deleted keys may be missing from every list.
      Restored!: string[] | The keys that got their earlier value.
      Deleted!: string[] | The keys that did not exist then.
      Forgotten!: string[] | The keys whose earlier state is no longer known. They are unchanged.
      Failed!: KVRevertFailure[] | The keys that could not be written.
  KVRevertFailure:
    about: A key that was not reverted, for example because it was written meanwhile.
    fields:
      Key!: string | The key.
      Error!: string | The reason.
