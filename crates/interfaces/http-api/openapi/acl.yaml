title: Access control
about: Tokens, policies and roles. See [access control](../how-to/access-control.md).

operations:
  PUT /v1/acl/bootstrap:
    id: acl_bootstrap
    summary: Create the first management token
    about: It succeeds once, and then answers 403.
    acl: none
    scope: []
    body: BootstrapRequest?
    responses:
      "200": BootstrapToken | The token.
  GET /v1/acl/tokens:
    id: acl_list_tokens
    summary: List tokens
    about: Use at most one of its own parameters. With `ns=*`, it lists all namespaces.
    acl: acl:read; secrets are hidden without acl:write
    params:
      policy: string | Only tokens with this policy ID.
      role: string | Only tokens with this role ID.
      authmethod: string | Only tokens from this auth method.
      servicename: string | Only tokens with this service identity.
    responses:
      "200": Token[] | The tokens.
  PUT /v1/acl/token:
    id: acl_create_token
    summary: Create a token
    acl: acl:write
    body: Token
    responses: &token
      "200": Token | The token, with its secret.
  GET /v1/acl/token/self:
    id: acl_get_own_token
    summary: Read the request's token
    about: In a secondary datacenter without token replication, the read of a global token does not block.
    acl: any valid token
    blocking: index
    scope: [dc]
    headers: [query]
    responses: *token
  GET /v1/acl/token/{accessor}:
    id: acl_get_token
    summary: Read a token
    about: An unknown token is a 403.
    acl: acl:read; the secret is hidden without acl:write
    blocking: index
    headers: [query]
    params:
      accessor: &accessor string | Accessor ID.
      expanded: flag | Adds everything that decides what the token may do.
    responses:
      "200": ExpandedToken | The token.
  PUT /v1/acl/token/{accessor}:
    id: acl_update_token
    summary: Replace the description and permissions of a token
    acl: acl:write
    params: &token_key
      accessor: *accessor
    body: Token
    responses: *token
  PUT /v1/acl/token/{accessor}/clone:
    id: acl_clone_token
    summary: Create a token with the permissions of another
    about: Only `Description` is read from the body.
    acl: acl:write
    params: *token_key
    body: Token
    responses: *token
  DELETE /v1/acl/token/{accessor}:
    id: acl_delete_token
    summary: Delete a token
    acl: acl:write
    params: *token_key
    responses:
      "200": boolean | Always true.
      "404": text/plain | There is no such token.
  GET /v1/acl/policies:
    id: acl_list_policies
    summary: List policies
    about: With `ns=*`, of all namespaces.
    acl: acl:read
    responses:
      "200": Policy[] | The policies, without their rules.
  PUT /v1/acl/policy:
    id: acl_create_policy
    summary: Create a policy
    acl: acl:write
    params:
      keep-id: flag | Stores it under the `ID` in the body. Needs `acl:write` in the default namespace. Not in Consul.
    headers: [X-Praetor-Warning]
    body: Policy
    responses: &policy
      "200": Policy | The policy as it was stored.
  GET /v1/acl/policy/{id}:
    id: acl_get_policy
    summary: Read a policy
    acl: acl:read
    params: &policy_key
      id: string | Policy ID.
    responses: &found_policy
      "200": Policy | The policy.
      "404": text/plain | There is no such policy.
  GET /v1/acl/policy/name/{name}:
    id: acl_get_policy_by_name
    summary: Read a policy by name
    acl: acl:read
    params:
      name: string | Policy name.
    responses: *found_policy
  PUT /v1/acl/policy/{id}:
    id: acl_update_policy
    summary: Replace a policy
    acl: acl:write
    headers: [X-Praetor-Warning]
    params: *policy_key
    body: Policy
    responses: *policy
  DELETE /v1/acl/policy/{id}:
    id: acl_delete_policy
    summary: Delete a policy
    acl: acl:write
    params: *policy_key
    responses:
      "200": boolean | Always true.
      "404": text/plain | There is no such policy.
  GET /v1/acl/roles:
    id: acl_list_roles
    summary: List roles
    about: With `ns=*`, of all namespaces.
    acl: acl:read
    params:
      policy: string | Only roles with this policy ID.
    responses:
      "200": Role[] | The roles.
  PUT /v1/acl/role:
    id: acl_create_role
    summary: Create a role
    acl: acl:write
    params:
      keep-id: flag | Stores it under the `ID` in the body. Needs `acl:write` in the default namespace. Not in Consul.
    body: Role
    responses: &role
      "200": Role | The role as it was stored.
  GET /v1/acl/role/{id}:
    id: acl_get_role
    summary: Read a role
    acl: acl:read
    params: &role_key
      id: string | Role ID.
    responses: &found_role
      "200": Role | The role.
      "404": text/plain | There is no such role.
  GET /v1/acl/role/name/{name}:
    id: acl_get_role_by_name
    summary: Read a role by name
    acl: acl:read
    params:
      name: string | Role name.
    responses: *found_role
  PUT /v1/acl/role/{id}:
    id: acl_update_role
    summary: Replace a role
    acl: acl:write
    params: *role_key
    body: Role
    responses: *role
  DELETE /v1/acl/role/{id}:
    id: acl_delete_role
    summary: Delete a role
    acl: acl:write
    params: *role_key
    responses:
      "200": boolean | Always true.
      "404": text/plain | There is no such role.
  GET /v1/acl/templated-policies:
    id: acl_list_templates
    summary: List the built-in policy templates
    responses:
      "200": PolicyTemplate{} | The templates by name.
  GET /v1/acl/templated-policy/name/{name}:
    id: acl_get_template
    summary: Read a policy template
    params: &template
      name: string | Template name, such as `builtin/service`.
    responses:
      "200": PolicyTemplate | The template.
  POST /v1/acl/templated-policy/preview/{name}:
    id: acl_preview_template
    summary: Show the policy that a template yields
    params: *template
    body: TemplateVariables?
    responses:
      "200": Policy | The policy, which is not stored.
  GET /v1/acl/replication:
    id: acl_replication
    summary: Read the state of ACL replication from the primary datacenter
    scope: [dc]
    responses:
      "200": ACLReplication | The state.

objects:
  Stored:
    about: Fields that the server adds to an ACL object.
    extends: [Tenancy]
    fields:
      CreateIndex: uint64 | Raft index of its creation. Read-only.
      ModifyIndex: uint64 | Raft index of its last change. Read-only.
  Grants:
    about: Fields common to tokens and roles.
    extends: [Stored]
    fields:
      Description: string | Free-form text.
      Policies: Link[] | Linked policies.
      ServiceIdentities: ServiceIdentity[] | Services that it may act as.
      NodeIdentities: NodeIdentity[] | Nodes that it may act as.
      TemplatedPolicies: TemplatedPolicy[] | Policies from templates.
      Hash: &hash base64 | Changes with the content. Read-only.
  Token:
    about: A secret and the permissions of those who present it.
    extends: [Grants]
    fields:
      AccessorID: string | Public UUID that names it. By default a random one.
      SecretID: string | Secret UUID that requests present. By default a random one.
      Name: string | A label for people. It need not be unique.
      Roles: Link[] | Linked roles.
      Local: boolean | Whether it is valid only in this datacenter.
      ExpirationTime: time | When it expires.
      ExpirationTTL: duration | Sets `ExpirationTime` from now. Only in requests.
      AuthMethod: string | The auth method that created it. Read-only.
      AuthMethodNamespace: string | Namespace of the auth method. Read-only.
      CreateTime: time | When it was created. Read-only.
  ExpandedToken:
    about: A token. The fields before `AccessorID` are present with `expanded`.
    extends: [Token]
    fields:
      ExpandedPolicies: Policy[]? | All policies that apply to it.
      ExpandedRoles: Role[]? | All roles that apply to it.
      NamespaceDefaultPolicyIDs: string[]? | Default policies of its namespace.
      NamespaceDefaultRoleIDs: string[]? | Default roles of its namespace.
      AgentACLDefaultPolicy: string | The agent's `acl.default_policy`.
      AgentACLDownPolicy: string | The agent's `acl.down_policy`.
      ResolvedByAgent: string | The agent's node name.
  BootstrapRequest:
    about: Options for the first token.
    fields:
      BootstrapSecret: string | A UUID to use as its secret.
  BootstrapToken:
    about: The first management token.
    extends: [Token]
    fields:
      ID!: string | Older name of `SecretID`.
  Link:
    about: A policy or role. A request needs one of the fields.
    fields:
      ID: string | Policy or role ID.
      Name: string | Policy or role name.
  ServiceIdentity:
    about: The permissions that a service and its sidecar need.
    fields:
      ServiceName!: string | Service name.
      Datacenters: &datacenters string[]? | Where it applies. By default everywhere.
  NodeIdentity:
    about: The permissions that an agent needs.
    fields:
      NodeName!: string | Node name.
      Datacenter!: string | Where it applies.
  TemplatedPolicy:
    about: A policy from a template.
    fields:
      TemplateName!: string | Template name.
      TemplateID: string | Template ID. Read-only.
      TemplateVariables: TemplateVariables | The template's variables.
      Datacenters: *datacenters
  TemplateVariables:
    about: The variables of a policy template.
    fields:
      name: string | Name of the service, node or gateway.
  Policy:
    about: A named set of rules.
    extends: [Stored]
    fields:
      ID: string | A UUID, which the server assigns.
      Name!: string | Unique name.
      Description: string | Free-form text.
      Rules: string | The rules, in HCL or JSON.
      Datacenters: *datacenters
      Hash: *hash
  Role:
    about: A named set of policies and identities.
    extends: [Grants]
    fields:
      ID: string | A UUID, which the server assigns.
      Name!: string | Unique name.
  PolicyTemplate:
    about: A built-in policy with variables.
    fields:
      TemplateName!: string | The template's name.
      Description!: string | Purpose of the template.
      Schema!: string | JSON schema of its variables, or empty.
      Template!: string | The template's rules.
  ACLReplication:
    about: The state of ACL replication.
    fields:
      Enabled!: boolean | Whether this datacenter replicates.
      Running!: boolean | Same as `Enabled`.
      SourceDatacenter!: string | The primary datacenter.
      ReplicationType!: string | Either `tokens` or empty.
      ReplicatedIndex!: uint64 | Last index of the primary that was replicated.
      ReplicatedRoleIndex!: uint64 | Same as `ReplicatedIndex`.
      ReplicatedTokenIndex!: uint64 | Same as `ReplicatedIndex`.
      LastSuccess!: time | Last success; the year 1 for never.
      LastError!: time | The current time while replication fails; otherwise the year 1.
      LastErrorMessage!: string | The last error.
