title: Sessions
about: A session holds locks on keys, and ends when its TTL expires or one of its checks fails. See [leader election](../how-to/leader-election.md).

operations:
  PUT /v1/session/create:
    id: session_create
    summary: Create a session
    acl: session:write on the node
    body: SessionRequest?
    responses:
      "200": Created | The session's ID.
  PUT /v1/session/renew/{id}:
    id: session_renew
    summary: Restart the TTL of a session
    acl: session:write on its node
    params: &id
      id: string | Session ID.
    responses:
      "200": Session[] | The session, as a list of one.
      "404": text/plain | The session has ended.
  PUT /v1/session/destroy/{id}:
    id: session_destroy
    summary: End a session and release its locks
    acl: session:write on its node
    params: *id
    responses:
      "200": boolean | True, also if it had ended already.
  GET /v1/session/info/{id}:
    id: session_info
    summary: Read a session
    acl: filtered by session:read
    params: *id
    responses:
      "200": Session[] | The session as a list of one, or an empty list.
  GET /v1/session/node/{node}:
    id: session_node
    summary: List the sessions of a node
    acl: filtered by session:read
    params:
      node: string | Node name.
    responses:
      "200": Session[] | The sessions.
  GET /v1/session/list:
    id: session_list
    summary: List sessions
    acl: filtered by session:read
    responses:
      "200": Session[] | The sessions.

objects:
  SessionRequest:
    about: A session to create.
    fields:
      Name: string | Display name.
      Node: string | The session's node. By default the agent's.
      TTL: duration | Ends it unless it is renewed, from `session_ttl_min` to `24h`. By default none.
      LockDelay: duration | How long its locks cannot be acquired after it ends. By default `15s`.
      Behavior: (release,delete) | What happens to its locked keys when it ends. By default `release`.
      NodeChecks: string[] | IDs of node checks that end it when critical. By default `serfHealth`.
      ServiceChecks: SessionCheck[] | Service checks that end it when critical.
      Checks: string[] | More node checks. Deprecated in favour of `NodeChecks`. An empty list removes the default.
  Session:
    about: A session.
    extends: [Tenancy, Indexes]
    fields:
      ID!: string | A UUID.
      Name!: string | Display name.
      Node!: string | The session's node.
      TTL!: string | The session's TTL, or empty.
      LockDelay!: uint64 | Nanoseconds for which its locks cannot be acquired after it ends.
      Behavior!: string | Whether its end will `release` or `delete` its locked keys.
      NodeChecks!: string[]? | IDs of its node checks.
      ServiceChecks!: SessionCheck[]? | The session's service checks.
  SessionCheck:
    about: A service check of a session.
    fields:
      ID!: string | Check ID.
      Namespace: string | The check's namespace.
