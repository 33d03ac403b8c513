title: Transactions
about: A transaction applies several operations on keys and the catalog, either all or none. See the [example](http-api.md#transactions).

operations:
  PUT /v1/txn:
    id: txn_apply
    summary: Apply operations atomically
    about: The consistency parameters apply if it only reads.
    acl: what each operation needs on its key, node or service
    with: [consistency]
    headers: [X-Consul-KnownLeader, X-Consul-LastContact]
    body: TxnOperation[]
    responses:
      "200": TxnResponse | All operations were applied.
      "409": TxnResponse | None was applied. `Errors` says why.

objects:
  TxnOperation:
    about: One operation. Set exactly one field.
    fields:
      KV: TxnKV | An operation on a key.
      Node: TxnNode | An operation on a node.
      Service: TxnService | An operation on a service instance.
      Check: TxnCheck | An operation on a check.
  TxnKV:
    about: An operation on a key. The [verbs](http-api.md#transactions) use different fields.
    extends: [Tenancy]
    fields:
      Verb!: (set,cas,lock,unlock,get,get-or-empty,get-tree,check-index,check-session,check-not-exists,delete,delete-tree,delete-cas) | What to do.
      Key!: string | The key, or the prefix of a tree.
      Value: base64 | The value to write.
      Flags: uint64 | A number to store with the value.
      Index: uint64 | Expected `ModifyIndex`.
      Session: string | Session ID.
  TxnNode:
    about: An operation on a node.
    fields:
      Verb!: &verb (get,set,cas,delete,delete-cas) | What to do. The `cas` verbs compare `ModifyIndex`.
      Node!: TxnNodeFields | The node.
  TxnNodeFields:
    about: A node in a transaction.
    fields:
      Node: string | Node name.
      ID: string | The node's UUID.
      Address: string | The node's address.
      TaggedAddresses: string{} | The node's further addresses.
      Meta: string{} | Metadata.
      Partition: string | Admin partition.
      ModifyIndex: uint64 | Expected index.
  TxnService:
    about: An operation on a service instance.
    fields:
      Verb!: *verb
      Node!: string | Node name.
      Service!: Service | The instance.
  TxnCheck:
    about: An operation on a check.
    fields:
      Verb!: *verb
      Check!: CatalogCheck | The check.
  TxnResponse:
    about: The outcome of a transaction. The fields after `Errors` are present if it only reads.
    extends: [QueryMeta]
    fields:
      Results!: TxnResult[]? | What was read or written, in order. Deletions add nothing, and `get-tree` adds each key.
      Errors!: TxnError[]? | Why the transaction failed.
  TxnResult:
    about: One result. Exactly one field is set.
    fields:
      KV: KVEntry | A key. Only reads return its value.
      Node: Node | A node.
      Service: Service | A service instance.
      Check: HealthCheck | A check.
  TxnError:
    about: An operation that failed.
    fields:
      OpIndex!: integer | The operation's position, from 0.
      What!: string | The reason.
