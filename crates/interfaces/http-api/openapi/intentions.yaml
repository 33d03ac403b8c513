title: Intentions
about: >-
  An [intention](../how-to/intentions.md) allows or denies connections from one service to another. These routes edit single sources of
  `service-intentions` config entries. The routes with an ID are the older form.

operations:
  GET /v1/connect/intentions:
    id: intentions_list
    summary: List intentions
    acl: filtered by intention:read
    with: [filter]
    responses:
      "200": Intention[] | The intentions, highest precedence first.
  GET /v1/connect/intentions/exact:
    id: intentions_get
    summary: Read the intention between two services
    acl: &read intention:read on the source or the destination
    params: &pair
      source!: string | Source, as `[[partition/]namespace/]name` or `peer:PEER/[namespace/]name`.
      destination!: string | Destination, as `[[partition/]namespace/]name`.
    responses: &one
      "200": Intention | The intention.
      "404": text/plain | There is no such intention.
  PUT /v1/connect/intentions/exact:
    id: intentions_put
    summary: Create or replace the intention between two services
    acl: &write intention:write on the destination
    scope: [partition, ns]
    params: *pair
    body: Intention
    responses: &true
      "200": boolean | Always true.
  DELETE /v1/connect/intentions/exact:
    id: intentions_delete
    summary: Delete the intention between two services
    acl: *write
    scope: [partition, ns]
    params: *pair
    responses: *true
  GET /v1/connect/intentions/match:
    id: intentions_match
    summary: List the intentions that apply to a source or destination
    acl: intention:read on each name
    params:
      by!: (source,destination) | Which side to match.
      name!: string[] | Service names.
    responses:
      "200": Intention[]?{} | For each name its intentions, highest precedence first.
  GET /v1/connect/intentions/check:
    id: intentions_check
    summary: Test whether a connection would be allowed
    acl: service:read on the destination
    params: *pair
    responses:
      "200": IntentionCheck | The decision.
  POST /v1/connect/intentions:
    id: intentions_create_with_id
    summary: Create an intention with an ID
    acl: *write
    scope: [partition, ns]
    body: Intention
    responses: &created
      "200": Created | The intention's ID.
  GET /v1/connect/intentions/{id}:
    id: intentions_get_by_id
    summary: Read an intention by ID
    acl: *read
    params: &id
      id: string | Intention ID.
    responses: *one
  PUT /v1/connect/intentions/{id}:
    id: intentions_update_by_id
    summary: Replace an intention by ID
    acl: *write
    scope: [partition, ns]
    params: *id
    body: Intention
    responses: *created
  DELETE /v1/connect/intentions/{id}:
    id: intentions_delete_by_id
    summary: Delete an intention by ID
    acl: *write
    scope: [partition, ns]
    params: *id
    responses: *true

objects:
  Intention:
    about: A rule for connections from one service to another. Set either `Action` or `Permissions`.
    fields:
      SourceName: string | Source service, or `*`.
      SourceNS: string | Source namespace.
      SourcePartition: string | Source partition.
      SourcePeer: string | Source cluster peer.
      SourceSamenessGroup: string | Source sameness group.
      SourceType: string | Always `consul`.
      DestinationName: string | Destination service, or `*`.
      DestinationNS: string | Destination namespace.
      DestinationPartition: string | Destination partition.
      Action: string | Either `allow` or `deny`.
      Permissions: EntryIntentionPermission[] | Rules for HTTP requests.
      JWT: EntryIntentionJwt | The destination's JWT requirement, which cannot be changed here.
      Description: string | Free-form text.
      Meta: string{} | Metadata.
      Precedence: integer | Higher numbers are evaluated first. Read-only.
      ID: string | A UUID, in the older form.
      CreatedAt: time | When it was created, in the older form.
      UpdatedAt: time | When it was changed, in the older form.
      Hash: base64 | Changes with the content, in the older form.
      CreateIndex: uint64 | Raft index of its config entry's creation.
      ModifyIndex: uint64 | Raft index of that entry's last change.
  IntentionCheck:
    about: The decision on a connection.
    fields:
      Allowed!: boolean | Whether it is allowed.
