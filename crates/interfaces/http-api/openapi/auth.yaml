title: Auth methods and login
about: An [auth method](../how-to/auth-methods.md) exchanges an external identity for an ACL token. Its binding rules decide the token's permissions.

operations:
  POST /v1/acl/login:
    id: auth_login
    summary: Exchange a credential for a token
    body: LoginRequest
    responses: &token
      "200": Token | The new token.
  POST /v1/acl/logout:
    id: auth_logout
    summary: Delete the request's token, which a login created
    acl: the token itself
    scope: [dc]
    responses:
      "200": boolean | Always true.
      "401": text/plain | The request has no token, or ACLs are disabled.
  POST /v1/acl/oidc/auth-url:
    id: auth_oidc_url
    summary: Start an OIDC login
    body: OidcStart
    responses:
      "200": OidcUrl | Where to send the user.
  POST /v1/acl/oidc/callback:
    id: auth_oidc_callback
    summary: Complete an OIDC login
    body: OidcCallback
    responses: *token
  GET /v1/acl/auth-methods:
    id: auth_list_methods
    summary: List auth methods
    about: With `ns=*`, of all namespaces.
    acl: acl:read
    responses:
      "200": AuthMethod[] | The methods, without `Config` and `NamespaceRules`.
  PUT /v1/acl/auth-method:
    id: auth_create_method
    summary: Create an auth method
    acl: acl:write
    body: AuthMethod
    responses: &method
      "200": AuthMethod | The auth method as it was stored.
  GET /v1/acl/auth-method/{name}:
    id: auth_get_method
    summary: Read an auth method
    acl: acl:read
    params: &method_key
      name: string | Method name.
    responses: &found_method
      "200": AuthMethod | The auth method.
      "404": text/plain | There is no such auth method.
  PUT /v1/acl/auth-method/{name}:
    id: auth_update_method
    summary: Replace an auth method
    acl: acl:write
    params: *method_key
    body: AuthMethod
    responses: *method
  DELETE /v1/acl/auth-method/{name}:
    id: auth_delete_method
    summary: Delete an auth method, its binding rules and its tokens
    acl: acl:write
    params: *method_key
    responses:
      "200": boolean | Always true.
      "404": text/plain | There is no such auth method.
  GET /v1/acl/binding-rules:
    id: auth_list_binding_rules
    summary: List binding rules
    about: With `ns=*`, of all namespaces.
    acl: acl:read
    params:
      authmethod: string | Only the rules of this auth method.
    responses:
      "200": BindingRule[] | The rules.
  PUT /v1/acl/binding-rule:
    id: auth_create_binding_rule
    summary: Create a binding rule
    acl: acl:write
    params:
      keep-id: flag | Stores it under the `ID` in the body. Needs `acl:write` in the default namespace. Not in Consul.
    body: BindingRule
    responses: &binding_rule
      "200": BindingRule | The binding rule as it was stored.
  GET /v1/acl/binding-rule/{id}:
    id: auth_get_binding_rule
    summary: Read a binding rule
    acl: acl:read
    params: &binding_rule_key
      id: string | Rule ID.
    responses: &found_binding_rule
      "200": BindingRule | The binding rule.
      "404": text/plain | There is no such binding rule.
  PUT /v1/acl/binding-rule/{id}:
    id: auth_update_binding_rule
    summary: Replace a binding rule
    acl: acl:write
    params: *binding_rule_key
    body: BindingRule
    responses: *binding_rule
  DELETE /v1/acl/binding-rule/{id}:
    id: auth_delete_binding_rule
    summary: Delete a binding rule
    acl: acl:write
    params: *binding_rule_key
    responses:
      "200": boolean | Always true.
      "404": text/plain | There is no such binding rule.

objects:
  LoginRequest:
    about: A credential to exchange.
    fields:
      AuthMethod!: &name string | Name of the auth method.
      BearerToken!: string | The credential, such as a JWT.
      Meta: &meta string{} | Metadata for the token's description.
  OidcStart:
    about: The start of an OIDC login.
    fields:
      AuthMethod!: *name
      RedirectURI!: string | Where the provider sends the user back. The method must allow it.
      ClientNonce: string | A secret that the callback must repeat.
      Meta: *meta
  OidcUrl:
    about: The provider's login page.
    fields:
      AuthURL!: string | The provider's login URL.
  OidcCallback:
    about: What the provider sent back.
    fields:
      AuthMethod!: *name
      State!: string | The `state` parameter of the redirect.
      Code!: string | The `code` parameter of the redirect.
      ClientNonce: string | The secret from the start of the login.
      Meta: *meta
  AuthMethod:
    about: A trusted source of identities.
    extends: [Stored]
    fields:
      Name!: string | Unique name.
      Type!: string | One of `kubernetes`, `jwt`, `oidc` and `aws-iam`.
      DisplayName: string | Name for the web UI.
      Description: string | Free-form text.
      MaxTokenTTL: duration | Lifetime of its tokens. By default unlimited.
      TokenLocality: string | Either `local`, the default, or `global`.
      TokenNameFormat: string | Template for the `Name` of its tokens, with the variables of `BindName`, `auth_method_name` and `auth_method_type`.
      Config: object | Settings, which depend on the type.
      NamespaceRules: NamespaceRule[] | Choose the namespace of its tokens.
  NamespaceRule:
    about: Puts the tokens of matching identities into a namespace.
    fields:
      Selector: &selector string | Filter expression on the identity. Empty matches all.
      BindNamespace: string | The namespace, which may contain variables.
  BindingRule:
    about: Grants permissions to matching identities.
    extends: [Stored]
    fields:
      ID: string | A UUID, which the server assigns.
      AuthMethod!: *name
      Description: string | Free-form text.
      Selector: *selector
      BindType!: string | One of `service`, `node`, `role`, `policy` and `templated-policy`.
      BindName!: string | Name of what is granted, which may contain variables.
      BindVars: TemplateVariables | Variables of a templated policy.
