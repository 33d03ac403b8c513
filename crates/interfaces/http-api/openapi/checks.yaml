title: Agent checks
about: The [health checks](health-checks.md) that this agent runs.

operations:
  PUT /v1/agent/check/register:
    id: checks_register
    summary: Register or replace a check
    acl: &write service:write on its service, or node:write for a check of the node
    body: CheckDefinition
    responses:
      "200": empty | The check is registered.
      "404": text/plain | The agent has no instance with this `ServiceID`.
  PUT /v1/agent/check/deregister/{id}:
    id: checks_deregister
    summary: Remove a check
    acl: *write
    params: &id
      id: string | Check ID.
    responses: &done
      "200": empty | Done.
      "404": text/plain | The agent has no such check.
  GET /v1/agent/checks:
    id: checks_list
    summary: List the agent's checks
    acl: filtered by service:read and node:read
    with: [filter]
    headers: [X-Consul-Results-Filtered-By-ACLs]
    responses:
      "200": HealthCheck{} | The checks by ID.
  PUT /v1/agent/check/pass/{id}:
    id: checks_pass
    summary: Set a TTL check to passing and restart its TTL
    acl: *write
    params: &note
      id: string | Check ID.
      note: string | The check's output.
    responses: *done
  PUT /v1/agent/check/warn/{id}:
    id: checks_warn
    summary: Set a TTL check to warning and restart its TTL
    acl: *write
    params: *note
    responses: *done
  PUT /v1/agent/check/fail/{id}:
    id: checks_fail
    summary: Set a TTL check to critical
    acl: *write
    params: *note
    responses: *done
  PUT /v1/agent/check/update/{id}:
    id: checks_update
    summary: Set the status and output of a TTL check and restart its TTL
    acl: *write
    params: *id
    body: CheckUpdate
    responses: *done

objects:
  CheckFields:
    about: Fields common to both forms of a check definition.
    extends: [ProbeFields]
    fields:
      Notes: string | Free-form text.
      Status: (passing,warning,critical) | Status before the first run. By default `critical`.
      SuccessBeforePassing: integer | Consecutive successes before it passes.
      FailuresBeforeWarning: integer | Consecutive failures before it warns.
      FailuresBeforeCritical: integer | Consecutive failures before it is critical.
  CheckDefinition:
    about: A check to register. Set one kind of check, such as `HTTP` with `Interval`, or `TTL`.
    extends: [CheckFields, Tenancy]
    fields:
      Name!: string | Display name.
      ID: string | Unique on the agent. By default `Name`.
      ServiceID: string | The instance that it checks; empty for the node.
  ServiceCheck:
    about: A check within a service definition.
    extends: [CheckFields]
    fields:
      CheckID: string | Unique on the agent. By default `service:ID`, with a number if there are several.
      Name: string | Display name.
  CheckUpdate:
    about: The result of a TTL check.
    fields:
      Status!: (passing,warning,critical) | The new status.
      Output: string | The new output.
