title: Coordinates
about: Network coordinates estimate the round-trip time between nodes.

operations:
  GET /v1/coordinate/datacenters:
    id: coordinate_datacenters
    summary: List the WAN coordinates of the servers
    scope: []
    responses:
      "200": DatacenterCoordinates[] | The servers by datacenter.
      "401": &disabled text/plain | Coordinates are disabled.
  GET /v1/coordinate/nodes:
    id: coordinate_nodes
    summary: List the LAN coordinates of all nodes
    acl: filtered by node:read
    scope: [dc, partition]
    responses:
      "200": NodeCoordinate[] | The coordinates.
      "401": *disabled
  GET /v1/coordinate/node/{node}:
    id: coordinate_node
    summary: Read the LAN coordinate of a node
    acl: node:read on the node
    scope: [dc, partition]
    params:
      node: string | Node name.
    responses:
      "200": NodeCoordinate[] | The node's coordinates.
      "401": *disabled
      "404": empty | The node has none.
  PUT /v1/coordinate/update:
    id: coordinate_update
    summary: Set the LAN coordinate of a node
    acl: node:write on the node
    scope: [dc, partition]
    body: NodeCoordinate
    responses:
      "200": empty | The servers will store it with their next batch.
      "401": *disabled

objects:
  NodeCoordinate:
    about: A node's coordinate.
    fields:
      Node!: string | Node name.
      Segment: string | Network segment; normally empty.
      Coord!: Coordinate | The coordinate.
  Coordinate:
    about: A position in the Vivaldi model, in seconds.
    fields:
      Vec!: number[] | Eight dimensions.
      Error!: number | Uncertainty.
      Adjustment!: number | Offset that is added to distances.
      Height!: number | Latency of the node's own link.
  DatacenterCoordinates:
    about: The coordinates of a datacenter's servers.
    fields:
      Datacenter!: string | The datacenter.
      AreaID!: string | Always `wan`.
      Coordinates!: NodeCoordinate[] | Coordinates of the datacenter's servers.
