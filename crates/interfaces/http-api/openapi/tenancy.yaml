title: Partitions and namespaces
about: Admin partitions divide the nodes of a datacenter, and namespaces divide a partition. See [tenancy](../how-to/tenancy.md).

operations:
  GET /v1/partitions:
    id: tenancy_list_partitions
    summary: List partitions
    acl: filtered by operator:read in the default partition or in each, or by any permission in its default namespace
    responses:
      "200": Partition[] | The partitions.
  PUT /v1/partition:
    id: tenancy_create_partition
    summary: Create or replace the partition that the body names
    acl: operator:write
    body: Partition
    responses: &partition
      "200": Partition? | The partition; null if the token may not read it.
  GET /v1/partition/{name}:
    id: tenancy_get_partition
    summary: Read a partition
    acl: operator:read in the default partition or in that one, or any permission in its default namespace
    params: &partition_name
      name: string | Partition name.
    responses:
      "200": Partition | The partition.
      "404": empty | There is no such partition.
  PUT /v1/partition/{name}:
    id: tenancy_update_partition
    summary: Create or replace a partition
    acl: operator:write
    params: *partition_name
    body: Partition
    responses: *partition
  DELETE /v1/partition/{name}:
    id: tenancy_delete_partition
    summary: Delete an empty partition
    acl: operator:write
    params: *partition_name
    responses:
      "200": empty | Done.
  GET /v1/namespaces:
    id: tenancy_list_namespaces
    summary: List namespaces
    acl: filtered by operator:read, or by any permission in each
    scope: [dc, partition]
    responses:
      "200": Namespace[] | The namespaces.
  PUT /v1/namespace:
    id: tenancy_create_namespace
    summary: Create or replace the namespace that the body names
    acl: operator:write or namespace:write; also acl:write to change `ACLs`
    scope: [dc, partition]
    body: Namespace
    responses: &namespace
      "200": Namespace? | The namespace; null if the token may not read it.
  GET /v1/namespace/{name}:
    id: tenancy_get_namespace
    summary: Read a namespace
    acl: operator:read, or any permission in it
    scope: [dc, partition]
    params: &namespace_name
      name: string | Namespace name.
    responses:
      "200": Namespace | The namespace.
      "404": empty | There is no such namespace.
  PUT /v1/namespace/{name}:
    id: tenancy_update_namespace
    summary: Create or replace a namespace
    acl: operator:write or namespace:write; also acl:write to change `ACLs`
    scope: [dc, partition]
    params: *namespace_name
    body: Namespace
    responses: *namespace
  DELETE /v1/namespace/{name}:
    id: tenancy_delete_namespace
    summary: Delete an empty namespace
    acl: operator:write or namespace:write
    scope: [dc, partition]
    params: *namespace_name
    responses:
      "200": empty | Done.

objects:
  Partition:
    about: An admin partition.
    fields:
      Name: string | The partition's name. Required unless the path has it.
      Description: string | Free-form text.
      DisableGossip: boolean | Whether it has no gossip pool.
      CreateIndex: uint64 | Raft index of its creation. Read-only.
      ModifyIndex: uint64 | Raft index of its last change. Read-only.
  Namespace:
    about: A namespace.
    fields:
      Name: string | The namespace's name. Required unless the path has it.
      Description: string | Free-form text.
      Partition: string | The namespace's partition.
      Meta: string{} | Metadata.
      ACLs: NamespaceACLs | Default policies and roles of the namespace's tokens.
      CreateIndex: uint64 | Raft index of its creation. Read-only.
      ModifyIndex: uint64 | Raft index of its last change. Read-only.
  NamespaceACLs:
    about: What all tokens of a namespace are granted. Responses have it as it was written.
    fields:
      PolicyDefaults: NamespaceDefault[]? | Policies.
      RoleDefaults: NamespaceDefault[]? | Roles.
  NamespaceDefault:
    about: A policy or role, by one of the fields.
    fields:
      ID: string? | Policy or role ID.
      Name: string? | Policy or role name.
