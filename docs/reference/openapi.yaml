# TestOpenAPIDescribesTheRoutes and TestResponsesMatchOpenAPI in integration/openapi check this file.
openapi: 3.0.3
info:
  title: Trivium HTTP API
  version: 0.1.0
  description: The management API of RabbitMQ 4.2, with Trivium's extensions. http.md explains them.
  license: {name: Apache-2.0}
servers:
  - {url: 'http://127.0.0.1:15672'}
security:
  - {password: []}
  - {token: []}
tags:
  - {name: Health}
  - {name: Cluster}
  - {name: Backups and tiered storage}
  - {name: Definitions}
  - {name: Access}
  - {name: Quotas}
  - {name: Routes and shovels}
  - {name: Exchanges and bindings}
  - {name: Queues and topics}
  - {name: Groups and transactions}
  - {name: Messages}
  - {name: MQTT}
  - {name: Clients}
paths:
  /api/access:
    get:
      operationId: getAccess
      tags: [Access]
      summary: List the rules, patterns and tags of all users and roles
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/AccessRowList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/aliveness-test/{vhost}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getAlivenessTestByVhost
      tags: [Health]
      summary: Check that a tenant can be used
      description: Needs the tag management.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCheck'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/allowed:
    get:
      operationId: getAllowed
      tags: [Access]
      summary: Test the user's own permissions
      description: Needs the tag management.
      parameters:
        - {name: check, in: query, schema: {type: array, items: {type: string}}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {items: {type: boolean}, type: array}}}
        default: {$ref: '#/components/responses/Error'}
  /api/backup:
    post:
      operationId: postBackup
      tags: [Backups and tiered storage]
      summary: Write a backup to a directory or the bucket
      description: Needs the tag administrator.
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/BackupRequest'}}}
      responses:
        '200':
          description: OK
          content:
            application/json:
              schema:
                type: object
                properties:
                  id: {type: string}
                  cluster: {type: string}
                  node: {type: string}
                  started_at: {format: date-time, type: string}
                  seconds: {type: number}
                  files: {type: integer}
                  bytes: {type: integer}
                  corrupt_segments: {items: {type: string}, type: array, nullable: true}
                  error: {type: string, description: 'it is incomplete, or its manifest is invalid'}
                  directory: {type: string}
                  linked_bytes: {type: integer}
                  stored_bytes: {type: integer}
                required: [cluster, node, seconds, files, bytes, corrupt_segments, linked_bytes, stored_bytes]
        default: {$ref: '#/components/responses/Error'}
  /api/backup/archive:
    post:
      operationId: postBackupArchive
      tags: [Backups and tiered storage]
      summary: Download a backup as a tar archive
      description: Needs the tag administrator.
      requestBody:
        content: {application/json: {schema: {type: object, properties: {rate: {type: integer}}}}}
      responses:
        '200':
          description: OK
          content: {application/x-tar: {schema: {type: string, format: binary}}}
        default: {$ref: '#/components/responses/Error'}
  /api/backup/status:
    get:
      operationId: getBackupStatus
      tags: [Backups and tiered storage]
      summary: Get the schedule of backups and their last results
      description: Needs the tag monitoring.
      responses:
        '200':
          description: OK
          content:
            application/json:
              schema:
                type: object
                properties:
                  bucket: {type: boolean}
                  interval_seconds: {type: number}
                  keep: {type: integer}
                  next_at: {format: date-time, type: string}
                  running: {allOf: [{$ref: '#/components/schemas/BackupRun'}], nullable: true}
                  last_success: {allOf: [{$ref: '#/components/schemas/BackupRun'}], nullable: true}
                  last_failure: {allOf: [{$ref: '#/components/schemas/BackupRun'}], nullable: true}
                  failures: {type: integer}
                required: [bucket, interval_seconds, keep, running, last_success, last_failure, failures]
        default: {$ref: '#/components/responses/Error'}
  /api/backups:
    get:
      operationId: getBackups
      tags: [Backups and tiered storage]
      summary: List backups
      description: Needs the tag administrator.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {items: {$ref: '#/components/schemas/Backup'}, type: array}}}
        default: {$ref: '#/components/responses/Error'}
  /api/backups/{id}/verify:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    post:
      operationId: postBackupsByIdVerify
      tags: [Backups and tiered storage]
      summary: Verify a backup, or the latest one
      description: Needs the tag administrator.
      responses:
        '200':
          description: OK
          content:
            application/json:
              schema:
                type: object
                properties:
                  id: {type: string}
                  cluster: {type: string}
                  node: {type: string}
                  started_at: {format: date-time, type: string}
                  seconds: {type: number}
                  files: {type: integer}
                  bytes: {type: integer}
                  corrupt_segments: {items: {type: string}, type: array, nullable: true}
                  error: {type: string, description: 'it is incomplete, or its manifest is invalid'}
                  damaged_files: {items: {type: string}, type: array, nullable: true}
                required: [cluster, node, seconds, files, bytes, corrupt_segments, damaged_files]
        default: {$ref: '#/components/responses/Error'}
  /api/bindings:
    get:
      operationId: getBindings
      tags: [Exchanges and bindings]
      summary: List bindings
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/BindingList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/bindings/{vhost}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getBindingsByVhost
      tags: [Exchanges and bindings]
      summary: List the bindings of a tenant
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/BindingList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/bindings/{vhost}/e/{source}/e/{exchange}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: source, in: path, required: true, schema: {type: string}}
      - {name: exchange, in: path, required: true, schema: {type: string}}
    get:
      operationId: getBindingsByVhostEBySourceEByExchange
      tags: [Exchanges and bindings]
      summary: List the bindings between two exchanges
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/BindingList'}}}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: postBindingsByVhostEBySourceEByExchange
      tags: [Exchanges and bindings]
      summary: Bind an exchange to another
      description: Needs the tag management.
      requestBody:
        content:
          application/json:
            schema:
              type: object
              properties: {routing_key: {type: string}, arguments: {type: object, additionalProperties: true, nullable: true}}
      responses:
        '201': {description: Created}
        default: {$ref: '#/components/responses/Error'}
  /api/bindings/{vhost}/e/{source}/e/{exchange}/{key}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: source, in: path, required: true, schema: {type: string}}
      - {name: exchange, in: path, required: true, schema: {type: string}}
      - {name: key, in: path, required: true, schema: {type: string}}
    get:
      operationId: getBindingsByVhostEBySourceEByExchangeByKey
      tags: [Exchanges and bindings]
      summary: Get a binding
      description: Needs the tag management.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Binding'}}}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteBindingsByVhostEBySourceEByExchangeByKey
      tags: [Exchanges and bindings]
      summary: Delete a binding
      description: Needs the tag management.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/bindings/{vhost}/e/{source}/q/{queue}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: source, in: path, required: true, schema: {type: string}}
      - {name: queue, in: path, required: true, schema: {type: string}}
    get:
      operationId: getBindingsByVhostEBySourceQByQueue
      tags: [Exchanges and bindings]
      summary: List the bindings between an exchange and a queue
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/BindingList'}}}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: postBindingsByVhostEBySourceQByQueue
      tags: [Exchanges and bindings]
      summary: Bind a queue to an exchange
      description: Needs the tag management.
      requestBody:
        content:
          application/json:
            schema:
              type: object
              properties: {routing_key: {type: string}, arguments: {type: object, additionalProperties: true, nullable: true}}
      responses:
        '201': {description: Created}
        default: {$ref: '#/components/responses/Error'}
  /api/bindings/{vhost}/e/{source}/q/{queue}/{key}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: source, in: path, required: true, schema: {type: string}}
      - {name: queue, in: path, required: true, schema: {type: string}}
      - {name: key, in: path, required: true, schema: {type: string}}
    get:
      operationId: getBindingsByVhostEBySourceQByQueueByKey
      tags: [Exchanges and bindings]
      summary: Get a binding
      description: Needs the tag management.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Binding'}}}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteBindingsByVhostEBySourceQByQueueByKey
      tags: [Exchanges and bindings]
      summary: Delete a binding
      description: Needs the tag management.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/channels:
    get:
      operationId: getChannels
      tags: [Clients]
      summary: List channels
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ChannelList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/channels/{name}:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getChannelsByName
      tags: [Clients]
      summary: Get a channel
      description: Needs the tag management.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Channel'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/client-events:
    get:
      operationId: getClientEvents
      tags: [Clients]
      summary: List recent logins, refusals and disconnects
      description: Needs the tag management.
      parameters:
        - {name: vhost, in: query, schema: {type: string}}
        - {name: user, in: query, schema: {type: string}}
        - {name: client_id, in: query, schema: {type: string}}
        - {name: address, in: query, schema: {type: string}}
        - {name: search, in: query, schema: {type: string}}
        - {name: count, in: query, schema: {type: integer}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {items: {$ref: '#/components/schemas/ClientEvent'}, type: array}}}
        default: {$ref: '#/components/responses/Error'}
  /api/cluster:
    get:
      operationId: getCluster
      tags: [Cluster]
      summary: Get the nodes and data groups of the cluster
      description: Needs the tag monitoring.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Cluster'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/cluster-name:
    get:
      operationId: getClusterName
      tags: [Cluster]
      summary: Get the name of the cluster
      description: Needs the tag management.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {type: object, properties: {name: {type: string}}, required: [name]}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putClusterName
      tags: [Cluster]
      summary: Not supported
      description: Needs the tag management.
      responses:
        default: {$ref: '#/components/responses/Error'}
  /api/cluster/checksums:
    get:
      operationId: getClusterChecksums
      tags: [Cluster]
      summary: Compute the checksums of this node's replicas
      description: Needs the tag administrator.
      responses:
        '200':
          description: OK
          content:
            application/json:
              schema:
                type: object
                properties: {checksums: {items: {$ref: '#/components/schemas/Checksum'}, type: array, nullable: true}}
                required: [checksums]
        default: {$ref: '#/components/responses/Error'}
  /api/cluster/finalize:
    post:
      operationId: postClusterFinalize
      tags: [Cluster]
      summary: Finalize an upgrade
      description: Needs the tag administrator.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ClusterVersion'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/cluster/groups/{group}/leader:
    parameters:
      - {name: group, in: path, required: true, schema: {type: string}}
    put:
      operationId: putClusterGroupsByGroupLeader
      tags: [Cluster]
      summary: Move the leader of a data group
      description: Needs the tag administrator.
      requestBody:
        content: {application/json: {schema: {type: object, properties: {node: {type: string}}}}}
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/cluster/groups/{group}/recover:
    parameters:
      - {name: group, in: path, required: true, schema: {type: string}}
    post:
      operationId: postClusterGroupsByGroupRecover
      tags: [Cluster]
      summary: Recover a data group that has lost its quorum
      description: Needs the tag administrator.
      requestBody:
        content: {application/json: {schema: {type: object, properties: {accept_loss: {type: boolean}, start_empty: {type: boolean}}}}}
      responses:
        '200':
          description: OK
          content:
            application/json:
              schema:
                type: object
                properties: {data_group: {type: integer}, node: {type: string}, index: {type: integer}}
                required: [data_group, node, index]
        default: {$ref: '#/components/responses/Error'}
  /api/cluster/isolate:
    post:
      operationId: postClusterIsolate
      tags: [Cluster]
      summary: Give a queue or topic a data group of its own
      description: Needs the tag administrator.
      requestBody:
        content:
          application/json: {schema: {type: object, properties: {vhost: {type: string}, name: {type: string}}}}
      responses:
        '200':
          description: OK
          content:
            application/json: {schema: {type: object, properties: {data_group: {type: integer}}, required: [data_group]}}
        default: {$ref: '#/components/responses/Error'}
  /api/cluster/nodes/{node}:
    parameters:
      - {name: node, in: path, required: true, schema: {type: string}}
    delete:
      operationId: deleteClusterNodesByNode
      tags: [Cluster]
      summary: Remove a node from the cluster
      description: Needs the tag administrator.
      parameters:
        - {name: force, in: query, schema: {type: boolean}}
      responses:
        '202': {description: Accepted; the work goes on}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/cluster/nodes/{node}/drain:
    parameters:
      - {name: node, in: path, required: true, schema: {type: string}}
    put:
      operationId: putClusterNodesByNodeDrain
      tags: [Cluster]
      summary: Drain a node
      description: Needs the tag administrator.
      parameters:
        - {name: force, in: query, schema: {type: boolean}}
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteClusterNodesByNodeDrain
      tags: [Cluster]
      summary: End the drain of a node
      description: Needs the tag administrator.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/cluster/nodes/{node}/removal:
    parameters:
      - {name: node, in: path, required: true, schema: {type: string}}
    put:
      operationId: putClusterNodesByNodeRemoval
      tags: [Cluster]
      summary: Start to remove a node
      description: Needs the tag administrator.
      parameters:
        - {name: force, in: query, schema: {type: boolean}}
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteClusterNodesByNodeRemoval
      tags: [Cluster]
      summary: Cancel the removal of a node
      description: Needs the tag administrator.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/cluster/rebalance:
    post:
      operationId: postClusterRebalance
      tags: [Cluster]
      summary: Start balancing
      description: Needs the tag administrator.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Cluster'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/cluster/rebalance/pause:
    put:
      operationId: putClusterRebalancePause
      tags: [Cluster]
      summary: Pause balancing
      description: Needs the tag administrator.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteClusterRebalancePause
      tags: [Cluster]
      summary: Resume balancing
      description: Needs the tag administrator.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/cluster/rebalance/plan:
    get:
      operationId: getClusterRebalancePlan
      tags: [Cluster]
      summary: Get the steps that balancing would take
      description: Needs the tag administrator.
      responses:
        '200':
          description: OK
          content:
            application/json:
              schema:
                type: object
                properties:
                  steps: {items: {$ref: '#/components/schemas/Step'}, type: array, nullable: true}
                  held: {type: string}
                required: [steps, held]
        default: {$ref: '#/components/responses/Error'}
  /api/cluster/settings:
    get:
      operationId: getClusterSettings
      tags: [Cluster]
      summary: Get the settings of the cluster
      description: Needs the tag administrator.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {additionalProperties: {type: string}, type: object}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putClusterSettings
      tags: [Cluster]
      summary: Change settings of the cluster
      description: Needs the tag administrator.
      requestBody:
        content: {application/json: {schema: {additionalProperties: true, type: object}}}
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/cluster/splits:
    delete:
      operationId: deleteClusterSplits
      tags: [Cluster]
      summary: Withdraw the pending splits
      description: Needs the tag administrator.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/cluster/version:
    get:
      operationId: getClusterVersion
      tags: [Cluster]
      summary: Get the cluster version and the version of each node
      description: Needs the tag monitoring.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ClusterVersion'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/connections:
    get:
      operationId: getConnections
      tags: [Clients]
      summary: List connections
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
        - {name: search, in: query, schema: {type: string}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ConnectionList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/connections/username/{user}:
    parameters:
      - {name: user, in: path, required: true, schema: {type: string}}
    get:
      operationId: getConnectionsUsernameByUser
      tags: [Clients]
      summary: List the connections of a user
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
        - {name: search, in: query, schema: {type: string}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ConnectionList'}}}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteConnectionsUsernameByUser
      tags: [Clients]
      summary: Close the connections of a user
      description: Needs the tag management.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/connections/{name}:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getConnectionsByName
      tags: [Clients]
      summary: Get a connection
      description: Needs the tag management.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Connection'}}}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteConnectionsByName
      tags: [Clients]
      summary: Close a connection
      description: Needs the tag management.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/connections/{name}/channels:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getConnectionsByNameChannels
      tags: [Clients]
      summary: List the channels of a connection
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ChannelList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/consumers:
    get:
      operationId: getConsumers
      tags: [Clients]
      summary: List consumers
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ConsumerList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/consumers/{vhost}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getConsumersByVhost
      tags: [Clients]
      summary: List the consumers of a tenant
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ConsumerList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/definitions:
    get:
      operationId: getDefinitions
      tags: [Definitions]
      summary: Export the definitions
      description: Needs the tag administrator.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Definitions'}}}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: postDefinitions
      tags: [Definitions]
      summary: Import definitions
      description: Needs the tag administrator.
      parameters:
        - {name: dry_run, in: query, schema: {type: boolean}}
        - {name: skip_unsupported, in: query, schema: {type: boolean}}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/Definitions'}}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ImportReport'}}}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putDefinitions
      tags: [Definitions]
      summary: Import definitions
      description: Needs the tag administrator.
      parameters:
        - {name: dry_run, in: query, schema: {type: boolean}}
        - {name: skip_unsupported, in: query, schema: {type: boolean}}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/Definitions'}}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ImportReport'}}}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/definitions/{vhost}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getDefinitionsByVhost
      tags: [Definitions]
      summary: Export the definitions of a tenant
      description: Needs the tag administrator.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Definitions'}}}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: postDefinitionsByVhost
      tags: [Definitions]
      summary: Import definitions into a tenant
      description: Needs the tag administrator.
      parameters:
        - {name: dry_run, in: query, schema: {type: boolean}}
        - {name: skip_unsupported, in: query, schema: {type: boolean}}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/Definitions'}}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ImportReport'}}}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putDefinitionsByVhost
      tags: [Definitions]
      summary: Import definitions into a tenant
      description: Needs the tag administrator.
      parameters:
        - {name: dry_run, in: query, schema: {type: boolean}}
        - {name: skip_unsupported, in: query, schema: {type: boolean}}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/Definitions'}}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ImportReport'}}}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/diagnostics:
    get:
      operationId: getDiagnostics
      tags: [Cluster]
      summary: List the IDs of the nodes
      description: Needs the tag administrator.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {items: {type: string}, type: array}}}
        default: {$ref: '#/components/responses/Error'}
  /api/diagnostics/{node}:
    parameters:
      - {name: node, in: path, required: true, schema: {type: string}}
    post:
      operationId: postDiagnosticsByNode
      tags: [Cluster]
      summary: Get a node's files for a debug bundle
      description: Needs the tag administrator.
      requestBody:
        content: {application/json: {schema: {type: object, properties: {cpu_seconds: {type: integer}}}}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {additionalProperties: {type: string, format: byte}, type: object}}}
        default: {$ref: '#/components/responses/Error'}
  /api/exchanges:
    get:
      operationId: getExchanges
      tags: [Exchanges and bindings]
      summary: List exchanges
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ExchangeList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/exchanges/{vhost}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getExchangesByVhost
      tags: [Exchanges and bindings]
      summary: List the exchanges of a tenant
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ExchangeList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/exchanges/{vhost}/{name}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getExchangesByVhostByName
      tags: [Exchanges and bindings]
      summary: Get an exchange
      description: Needs the tag management.
      responses:
        '200':
          description: OK
          content:
            application/json:
              schema:
                type: object
                properties:
                  name: {type: string}
                  vhost: {type: string}
                  type: {type: string}
                  durable: {type: boolean}
                  auto_delete: {type: boolean}
                  internal: {type: boolean}
                  arguments: {additionalProperties: true, type: object, nullable: true}
                  policy: {type: string}
                  user_who_performed_action: {type: string}
                  message_stats: {$ref: '#/components/schemas/ExchangeStats'}
                  log: {$ref: '#/components/schemas/ExchangeLog'}
                  incoming: {items: {type: object, properties: {}}, type: array, nullable: true}
                  outgoing: {items: {type: object, properties: {}}, type: array, nullable: true}
                required: [name, vhost, type, durable, auto_delete, internal, arguments, user_who_performed_action, message_stats, incoming, outgoing]
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putExchangesByVhostByName
      tags: [Exchanges and bindings]
      summary: Declare an exchange
      description: Needs the tag management.
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/ExchangeSettings'}}}
      responses:
        '201': {description: Created}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteExchangesByVhostByName
      tags: [Exchanges and bindings]
      summary: Delete an exchange
      description: Needs the tag management.
      parameters:
        - {name: if-unused, in: query, schema: {type: boolean}}
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/exchanges/{vhost}/{name}/bindings/destination:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getExchangesByVhostByNameBindingsDestination
      tags: [Exchanges and bindings]
      summary: List the bindings to an exchange
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/BindingList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/exchanges/{vhost}/{name}/bindings/source:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getExchangesByVhostByNameBindingsSource
      tags: [Exchanges and bindings]
      summary: List the bindings from an exchange
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/BindingList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/exchanges/{vhost}/{name}/log:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getExchangesByVhostByNameLog
      tags: [Exchanges and bindings]
      summary: Get the log of an exchange
      description: Needs the tag management.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ExchangeLog'}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putExchangesByVhostByNameLog
      tags: [Exchanges and bindings]
      summary: Log an exchange in a topic
      description: Needs the tag management.
      requestBody:
        content:
          application/json:
            schema:
              type: object
              properties:
                topic: {type: string}
                partitions: {type: integer, nullable: true}
                retention_ms: {type: integer, nullable: true}
                user: {type: string}
      responses:
        '201': {description: Created}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteExchangesByVhostByNameLog
      tags: [Exchanges and bindings]
      summary: Stop logging an exchange
      description: Needs the tag management.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/exchanges/{vhost}/{name}/publish:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    post:
      operationId: postExchangesByVhostByNamePublish
      tags: [Exchanges and bindings]
      summary: Publish a message
      description: Needs the tag management.
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/PublishRequest'}}}
      responses:
        '200':
          description: OK
          content:
            application/json: {schema: {type: object, properties: {routed: {type: boolean}}, required: [routed]}}
        default: {$ref: '#/components/responses/Error'}
  /api/extensions:
    get:
      operationId: getExtensions
      tags: [Cluster]
      summary: List the extensions, of which there are none
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/EmptyList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/feature-flags:
    get:
      operationId: getFeatureFlags
      tags: [Cluster]
      summary: List feature flags
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/FeatureFlagList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/find/{vhost}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getFindByVhost
      tags: [Messages]
      summary: Find the copies of a message in a tenant
      description: Needs the tag management.
      parameters:
        - {name: count, in: query, schema: {type: integer}}
        - {name: truncate, in: query, schema: {type: integer}}
        - {name: text, in: query, schema: {type: string}}
        - {name: ignore_case, in: query, schema: {type: boolean}}
        - {name: key, in: query, schema: {type: string}}
        - {name: traceparent, in: query, schema: {type: string}}
        - {name: header, in: query, schema: {type: array, items: {type: string}}}
        - {name: field, in: query, schema: {type: array, items: {type: string}}}
        - {name: since, in: query, schema: {type: string, format: date-time}}
        - {name: until, in: query, schema: {type: string, format: date-time}}
        - {name: cursor, in: query, schema: {type: string}}
        - {name: message_id, in: query, schema: {type: string}}
        - {name: correlation_id, in: query, schema: {type: string}}
      responses:
        '200':
          description: OK
          content:
            application/json:
              schema:
                type: object
                properties:
                  messages: {type: array, items: {$ref: '#/components/schemas/FoundCopy'}}
                  cursor: {type: string}
                  position: {type: number}
                  total: {type: number}
                  scanned: {type: integer}
                  scanned_bytes: {type: integer}
                  skipped: {type: array, items: {$ref: '#/components/schemas/SkippedPlace'}, nullable: true}
                required: [messages]
        default: {$ref: '#/components/responses/Error'}
  /api/global-parameters:
    get:
      operationId: getGlobalParameters
      tags: [Definitions]
      summary: List global parameters
      description: Needs the tag policymaker.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/GlobalParameterList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/global-parameters/{name}:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getGlobalParametersByName
      tags: [Definitions]
      summary: Not supported
      description: Needs the tag policymaker.
      responses:
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putGlobalParametersByName
      tags: [Definitions]
      summary: Not supported
      description: Needs the tag policymaker.
      responses:
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteGlobalParametersByName
      tags: [Definitions]
      summary: Not supported
      description: Needs the tag policymaker.
      responses:
        default: {$ref: '#/components/responses/Error'}
  /api/groups:
    get:
      operationId: getGroups
      tags: [Groups and transactions]
      summary: List groups
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/GroupList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/groups/{vhost}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getGroupsByVhost
      tags: [Groups and transactions]
      summary: List the groups of a tenant
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/GroupList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/groups/{vhost}/{name}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getGroupsByVhostByName
      tags: [Groups and transactions]
      summary: Get a group
      description: Needs the tag management.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/GroupDetails'}}}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteGroupsByVhostByName
      tags: [Groups and transactions]
      summary: Delete a group
      description: Needs the tag management.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/groups/{vhost}/{name}/rewind:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    post:
      operationId: postGroupsByVhostByNameRewind
      tags: [Groups and transactions]
      summary: Move a group to another position
      description: Needs the tag management.
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/RewindRequest'}}}
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/health/checks/alarms:
    get:
      operationId: getHealthChecksAlarms
      tags: [Health]
      summary: Check that no node has an alarm
      description: Needs the tag monitoring.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCheck'}}}
        '503':
          description: The check has failed
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCheck'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/health/checks/certificate-expiration/{within}/{unit}:
    parameters:
      - {name: within, in: path, required: true, schema: {type: string}}
      - {name: unit, in: path, required: true, schema: {type: string}}
    get:
      operationId: getHealthChecksCertificateExpirationByWithinByUnit
      tags: [Health]
      summary: Check that no certificate expires soon
      description: Needs the tag monitoring.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCheck'}}}
        '503':
          description: The check has failed
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCheck'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/health/checks/is-in-service:
    get:
      operationId: getHealthChecksIsInService
      tags: [Health]
      summary: Check that the node is ready and not drained
      description: Needs the tag monitoring.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCheck'}}}
        '503':
          description: The check has failed
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCheck'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/health/checks/local-alarms:
    get:
      operationId: getHealthChecksLocalAlarms
      tags: [Health]
      summary: Check that this node has no alarm
      description: Needs the tag monitoring.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCheck'}}}
        '503':
          description: The check has failed
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCheck'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/health/checks/metadata-store/initialized:
    get:
      operationId: getHealthChecksMetadataStoreInitialized
      tags: [Health]
      summary: Check that the node is ready
      description: Needs the tag monitoring.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCheck'}}}
        '503':
          description: The check has failed
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCheck'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/health/checks/node-is-mirror-sync-critical:
    get:
      operationId: getHealthChecksNodeIsMirrorSyncCritical
      tags: [Health]
      summary: Check that no data group needs this node for its quorum
      description: Needs the tag monitoring.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCheck'}}}
        '503':
          description: The check has failed
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCheck'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/health/checks/node-is-quorum-critical:
    get:
      operationId: getHealthChecksNodeIsQuorumCritical
      tags: [Health]
      summary: Check that no data group needs this node for its quorum
      description: Needs the tag monitoring.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCheck'}}}
        '503':
          description: The check has failed
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCheck'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/health/checks/port-listener/{port}:
    parameters:
      - {name: port, in: path, required: true, schema: {type: string}}
    get:
      operationId: getHealthChecksPortListenerByPort
      tags: [Health]
      summary: Check that the node listens on a port
      description: Needs the tag monitoring.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCheck'}}}
        '503':
          description: The check has failed
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCheck'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/health/checks/protocol-listener/{protocol}:
    parameters:
      - {name: protocol, in: path, required: true, schema: {type: string}}
    get:
      operationId: getHealthChecksProtocolListenerByProtocol
      tags: [Health]
      summary: Check that the node has a listener for a protocol
      description: Needs the tag monitoring.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCheck'}}}
        '503':
          description: The check has failed
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCheck'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/health/checks/ready-to-serve-clients:
    get:
      operationId: getHealthChecksReadyToServeClients
      tags: [Health]
      summary: Check that the node is ready and not drained
      description: Needs the tag monitoring.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCheck'}}}
        '503':
          description: The check has failed
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCheck'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/health/checks/virtual-hosts:
    get:
      operationId: getHealthChecksVirtualHosts
      tags: [Health]
      summary: Check that the node is ready
      description: Needs the tag monitoring.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCheck'}}}
        '503':
          description: The check has failed
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCheck'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/healthchecks/node:
    get:
      operationId: getHealthchecksNode
      tags: [Health]
      summary: Check that the node is ready
      description: Needs the tag monitoring.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCheck'}}}
        '503':
          description: The check has failed
          content: {application/json: {schema: {$ref: '#/components/schemas/HealthCheck'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/history:
    get:
      operationId: getHistory
      tags: [Clients]
      summary: Get the rates and depth of the last hour
      description: Needs the tag monitoring.
      parameters:
        - {name: since, in: query, schema: {type: integer}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {items: {$ref: '#/components/schemas/HistoryPoint'}, type: array}}}
        default: {$ref: '#/components/responses/Error'}
  /api/identities:
    get:
      operationId: getIdentities
      tags: [Access]
      summary: List external identities
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
        - {name: revoked, in: query, schema: {type: boolean}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/IdentityList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/identities/{user}/revocation:
    parameters:
      - {name: user, in: path, required: true, schema: {type: string}}
    put:
      operationId: putIdentitiesByUserRevocation
      tags: [Access]
      summary: Revoke an external identity
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/dry_run'}
      responses:
        '200': {$ref: '#/components/responses/Stops'}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteIdentitiesByUserRevocation
      tags: [Access]
      summary: Restore an external identity
      description: Needs the tag administrator.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/kafka-groups:
    get:
      operationId: getKafkaGroups
      tags: [Groups and transactions]
      summary: List Kafka consumer groups
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/KafkaGroupList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/kafka-groups/{vhost}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getKafkaGroupsByVhost
      tags: [Groups and transactions]
      summary: List the Kafka consumer groups of a tenant
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/KafkaGroupList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/kafka-groups/{vhost}/{name}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getKafkaGroupsByVhostByName
      tags: [Groups and transactions]
      summary: Get a Kafka consumer group
      description: Needs the tag management.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/KafkaGroupDetails'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/kafka-migration/{vhost}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getKafkaMigrationByVhost
      tags: [Routes and shovels]
      summary: Get the progress of a migration from Kafka
      description: Needs the tag administrator.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/MigrationReport'}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putKafkaMigrationByVhost
      tags: [Routes and shovels]
      summary: Start or extend a migration from Kafka
      description: Needs the tag administrator.
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/MigrationRequest'}}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/MigrationReport'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/kafka-migration/{vhost}/abort:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    post:
      operationId: postKafkaMigrationByVhostAbort
      tags: [Routes and shovels]
      summary: Stop a migration from Kafka, and keep what it has copied
      description: Needs the tag administrator.
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/MigrationRequest'}}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/MigrationReport'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/kafka-migration/{vhost}/finish:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    post:
      operationId: postKafkaMigrationByVhostFinish
      tags: [Routes and shovels]
      summary: Compare both sides, and open the copied topics
      description: Needs the tag administrator.
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/MigrationRequest'}}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/MigrationReport'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/log-level:
    get:
      operationId: getLogLevel
      tags: [Cluster]
      summary: List the log level of every node
      description: Needs the tag administrator.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {items: {$ref: '#/components/schemas/LogLevel'}, type: array}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putLogLevel
      tags: [Cluster]
      summary: Set the log level of every node
      description: Needs the tag administrator.
      requestBody:
        content: {application/json: {schema: {type: object, properties: {level: {type: string}}}}}
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/log-level/{node}:
    parameters:
      - {name: node, in: path, required: true, schema: {type: string}}
    get:
      operationId: getLogLevelByNode
      tags: [Cluster]
      summary: Get the log level of a node
      description: Needs the tag administrator.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {items: {$ref: '#/components/schemas/LogLevel'}, type: array}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putLogLevelByNode
      tags: [Cluster]
      summary: Set the log level of a node
      description: Needs the tag administrator.
      requestBody:
        content: {application/json: {schema: {type: object, properties: {level: {type: string}}}}}
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/logs/{vhost}/{name}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getLogsByVhostByName
      tags: [Messages]
      summary: Get a log and its groups
      description: Needs the tag management.
      parameters:
        - {name: kind, in: query, schema: {type: string}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Log'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/logs/{vhost}/{name}/messages:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getLogsByVhostByNameMessages
      tags: [Messages]
      summary: Read a log without consuming
      description: Needs the tag management.
      parameters:
        - {name: kind, in: query, schema: {type: string}}
        - {name: count, in: query, schema: {type: integer}}
        - {name: truncate, in: query, schema: {type: integer}}
        - {name: cursor, in: query, schema: {type: string}}
        - {name: from, in: query, schema: {type: string}}
        - {name: partition, in: query, schema: {type: integer}}
      responses:
        '200':
          description: OK
          content:
            application/json:
              schema:
                type: object
                properties: {messages: {type: array, items: {$ref: '#/components/schemas/BrowsedMessage'}}, cursor: {type: string}}
                required: [messages, cursor]
        default: {$ref: '#/components/responses/Error'}
  /api/logs/{vhost}/{name}/search:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getLogsByVhostByNameSearch
      tags: [Messages]
      summary: Search a log
      description: Needs the tag management.
      parameters:
        - {name: kind, in: query, schema: {type: string}}
        - {name: count, in: query, schema: {type: integer}}
        - {name: truncate, in: query, schema: {type: integer}}
        - {name: text, in: query, schema: {type: string}}
        - {name: ignore_case, in: query, schema: {type: boolean}}
        - {name: key, in: query, schema: {type: string}}
        - {name: traceparent, in: query, schema: {type: string}}
        - {name: header, in: query, schema: {type: array, items: {type: string}}}
        - {name: field, in: query, schema: {type: array, items: {type: string}}}
        - {name: since, in: query, schema: {type: string, format: date-time}}
        - {name: until, in: query, schema: {type: string, format: date-time}}
        - {name: cursor, in: query, schema: {type: string}}
      responses:
        '200':
          description: OK
          content:
            application/json:
              schema:
                type: object
                properties:
                  messages: {type: array, items: {$ref: '#/components/schemas/BrowsedMessage'}}
                  cursor: {type: string}
                  position: {type: number}
                  total: {type: number}
                  scanned: {type: integer}
                  scanned_bytes: {type: integer}
                required: [messages]
        default: {$ref: '#/components/responses/Error'}
  /api/losses:
    get:
      operationId: getLosses
      tags: [Backups and tiered storage]
      summary: List the messages that cannot be read or restored
      description: Needs the tag monitoring.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {items: {$ref: '#/components/schemas/Loss'}, type: array}}}
        default: {$ref: '#/components/responses/Error'}
  /api/losses/accept:
    post:
      operationId: postLossesAccept
      tags: [Backups and tiered storage]
      summary: Give up the messages that cannot be read or restored
      description: Needs the tag administrator.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {items: {$ref: '#/components/schemas/Loss'}, type: array}}}
        default: {$ref: '#/components/responses/Error'}
  /api/memory:
    get:
      operationId: getMemory
      tags: [Quotas]
      summary: List the memory of each tenant
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/MemoryList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/memory/{vhost}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getMemoryByVhost
      tags: [Quotas]
      summary: List the memory of a tenant
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/MemoryList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/mqtt/retained/{vhost}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getMqttRetainedByVhost
      tags: [MQTT]
      summary: List retained messages
      description: Needs the tag management.
      parameters:
        - {name: count, in: query, schema: {type: integer}}
        - {name: truncate, in: query, schema: {type: integer}}
        - {name: filter, in: query, schema: {type: string}}
        - {name: after, in: query, schema: {type: string}}
      responses:
        '200':
          description: OK
          content:
            application/json:
              schema:
                type: object
                properties: {messages: {type: array, items: {$ref: '#/components/schemas/Retained'}}, more: {type: boolean}}
                required: [messages, more]
        default: {$ref: '#/components/responses/Error'}
  /api/mqtt/retained/{vhost}/{topic}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: topic, in: path, required: true, schema: {type: string}}
    delete:
      operationId: deleteMqttRetainedByVhostByTopic
      tags: [MQTT]
      summary: Delete a retained message
      description: Needs the tag management.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/mqtt/sessions:
    get:
      operationId: getMqttSessions
      tags: [MQTT]
      summary: List MQTT sessions
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
        - {name: cursor, in: query, schema: {type: string}}
        - {name: prefix, in: query, schema: {type: string}}
        - {name: user, in: query, schema: {type: string}}
      responses:
        '200':
          description: OK
          content:
            application/json:
              schema:
                oneOf:
                  - {type: array, items: {$ref: '#/components/schemas/MQTTSession'}}
                  - {$ref: '#/components/schemas/MQTTSessionPage'}
        default: {$ref: '#/components/responses/Error'}
  /api/mqtt/sessions/{vhost}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getMqttSessionsByVhost
      tags: [MQTT]
      summary: List the MQTT sessions of a tenant
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
        - {name: cursor, in: query, schema: {type: string}}
        - {name: prefix, in: query, schema: {type: string}}
        - {name: user, in: query, schema: {type: string}}
      responses:
        '200':
          description: OK
          content:
            application/json:
              schema:
                oneOf:
                  - {type: array, items: {$ref: '#/components/schemas/MQTTSession'}}
                  - {$ref: '#/components/schemas/MQTTSessionPage'}
        default: {$ref: '#/components/responses/Error'}
  /api/mqtt/sessions/{vhost}/{client}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: client, in: path, required: true, schema: {type: string}}
    get:
      operationId: getMqttSessionsByVhostByClient
      tags: [MQTT]
      summary: Get an MQTT session
      description: Needs the tag management.
      responses:
        '200':
          description: OK
          content:
            application/json:
              schema:
                type: object
                properties:
                  client_id: {type: string}
                  vhost: {type: string}
                  data_group: {type: integer}
                  user: {type: string}
                  connected: {type: boolean}
                  connection_name: {type: string}
                  durable: {type: boolean}
                  expiry_seconds: {type: integer, description: -1 means never}
                  expires_at: {type: integer, description: Unix milliseconds}
                  subscriptions: {type: integer}
                  messages_ready: {type: integer}
                  messages_unacknowledged: {type: integer}
                  incomplete: {type: boolean}
                  subscription_details: {items: {$ref: '#/components/schemas/MQTTSubscription'}, type: array, nullable: true}
                required: [client_id, vhost, data_group, user, connected, durable, expiry_seconds, subscriptions, messages_ready, messages_unacknowledged, subscription_details]
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteMqttSessionsByVhostByClient
      tags: [MQTT]
      summary: Delete an MQTT session
      description: Needs the tag management.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/mqtt/topics/{vhost}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getMqttTopicsByVhost
      tags: [MQTT]
      summary: Watch MQTT topics, with a line of JSON each second
      description: Needs the tag management.
      parameters:
        - {name: seconds, in: query, schema: {type: integer}}
        - {name: filter, in: query, schema: {type: string}}
        - {name: topic, in: query, schema: {type: string}}
      responses:
        '200':
          description: OK
          content: {application/x-ndjson: {schema: {$ref: '#/components/schemas/TopicActivityLine'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/nodes:
    get:
      operationId: getNodes
      tags: [Cluster]
      summary: List nodes
      description: Needs the tag monitoring.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/NodeList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/nodes/{node}:
    parameters:
      - {name: node, in: path, required: true, schema: {type: string}}
    get:
      operationId: getNodesByNode
      tags: [Cluster]
      summary: Get a node
      description: Needs the tag monitoring.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Node'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/nodes/{node}/memory:
    parameters:
      - {name: node, in: path, required: true, schema: {type: string}}
    get:
      operationId: getNodesByNodeMemory
      tags: [Cluster]
      summary: Get the memory of a node
      description: Needs the tag monitoring.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/NodeMemory'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/operator-policies:
    get:
      operationId: getOperatorPolicies
      tags: [Queues and topics]
      summary: List operator policies
      description: Needs the tag policymaker.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/PolicyList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/operator-policies/{vhost}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getOperatorPoliciesByVhost
      tags: [Queues and topics]
      summary: List the operator policies of a tenant
      description: Needs the tag policymaker.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/PolicyList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/operator-policies/{vhost}/{name}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getOperatorPoliciesByVhostByName
      tags: [Queues and topics]
      summary: Get an operator policy
      description: Needs the tag administrator.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Policy'}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putOperatorPoliciesByVhostByName
      tags: [Queues and topics]
      summary: Create or change an operator policy
      description: Needs the tag administrator.
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/PolicySettings'}}}
      responses:
        '201': {description: Created}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteOperatorPoliciesByVhostByName
      tags: [Queues and topics]
      summary: Delete an operator policy
      description: Needs the tag administrator.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/overview:
    get:
      operationId: getOverview
      tags: [Cluster]
      summary: Get the totals and rates of the cluster
      description: Needs the tag management.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Overview'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/packet-traces:
    post:
      operationId: postPacketTraces
      tags: [Clients]
      summary: Start a trace of a client's packets
      description: Needs the tag administrator.
      requestBody:
        content:
          application/json:
            schema:
              type: object
              properties:
                vhost: {type: string}
                user: {type: string}
                client_id: {type: string}
                seconds: {type: integer}
      responses:
        '201':
          description: Created
          content:
            application/json:
              schema:
                type: object
                properties: {id: {type: string}, missing_nodes: {type: array, items: {type: string}}}
                required: [id, missing_nodes]
        default: {$ref: '#/components/responses/Error'}
  /api/packet-traces/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    get:
      operationId: getPacketTracesById
      tags: [Clients]
      summary: Read a trace
      description: Needs the tag administrator.
      parameters:
        - {name: cursor, in: query, schema: {type: string}}
      responses:
        '200':
          description: OK
          content:
            application/json:
              schema:
                type: object
                properties:
                  packets: {items: {$ref: '#/components/schemas/TracedPacket'}, type: array, nullable: true}
                  cursor: {type: string}
                  ended: {type: boolean}
                  skipped: {type: integer}
                  missing_nodes: {items: {type: string}, type: array, nullable: true}
                required: [packets, cursor, ended, skipped, missing_nodes]
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deletePacketTracesById
      tags: [Clients]
      summary: End a trace
      description: Needs the tag administrator.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/parameters:
    get:
      operationId: getParameters
      tags: [Routes and shovels]
      summary: List the settings of shovels
      description: Needs the tag policymaker.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ShovelParameterList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/parameters/shovel:
    get:
      operationId: getParametersShovel
      tags: [Routes and shovels]
      summary: List the settings of shovels
      description: Needs the tag policymaker.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ShovelParameterList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/parameters/shovel/{vhost}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getParametersShovelByVhost
      tags: [Routes and shovels]
      summary: List the settings of a tenant's shovels
      description: Needs the tag policymaker.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ShovelParameterList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/parameters/shovel/{vhost}/{name}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getParametersShovelByVhostByName
      tags: [Routes and shovels]
      summary: Get the settings of a shovel
      description: Needs the tag policymaker.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ShovelParameter'}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putParametersShovelByVhostByName
      tags: [Routes and shovels]
      summary: Create or change a shovel
      description: >-
        Needs the tag policymaker, or administrator for another broker or a webhook. The value has the keys of RabbitMQ's dynamic shovels, and src-filter,
        which is a MessageFilter. A webhook has an http or https dest-uri, and may have dest-secret, dest-headers, dest-concurrency, dest-max-attempts,
        dest-timeout, dest-cacertfile, dest-certfile and dest-keyfile.
      requestBody:
        content:
          application/json:
            schema:
              type: object
              properties: {value: {nullable: true}, stopped: {type: boolean}, user: {type: string}}
      responses:
        '201': {description: Created}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteParametersShovelByVhostByName
      tags: [Routes and shovels]
      summary: Delete a shovel
      description: Needs the tag policymaker.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/parameters/{component}:
    parameters:
      - {name: component, in: path, required: true, schema: {type: string}}
    get:
      operationId: getParametersByComponent
      tags: [Routes and shovels]
      summary: List other parameters than shovels, of which there are none
      description: Needs the tag policymaker.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/EmptyList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/parameters/{component}/{vhost}:
    parameters:
      - {name: component, in: path, required: true, schema: {type: string}}
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getParametersByComponentByVhost
      tags: [Routes and shovels]
      summary: List other parameters than shovels, of which there are none
      description: Needs the tag policymaker.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/EmptyList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/parameters/{component}/{vhost}/{name}:
    parameters:
      - {name: component, in: path, required: true, schema: {type: string}}
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getParametersByComponentByVhostByName
      tags: [Routes and shovels]
      summary: Not supported
      description: Needs the tag policymaker.
      responses:
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putParametersByComponentByVhostByName
      tags: [Routes and shovels]
      summary: Not supported
      description: Needs the tag policymaker.
      responses:
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteParametersByComponentByVhostByName
      tags: [Routes and shovels]
      summary: Not supported
      description: Needs the tag policymaker.
      responses:
        default: {$ref: '#/components/responses/Error'}
  /api/permissions:
    get:
      operationId: getPermissions
      tags: [Access]
      summary: List permissions
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/PermissionList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/permissions/{tenant}/{user}:
    parameters:
      - {$ref: '#/components/parameters/tenant'}
      - {name: user, in: path, required: true, schema: {type: string}}
    get:
      operationId: getPermissionsByTenantByUser
      tags: [Access]
      summary: Get a permission
      description: Needs the tag administrator.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Permission'}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putPermissionsByTenantByUser
      tags: [Access]
      summary: Create or change a permission
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/dry_run'}
      requestBody:
        content:
          application/json:
            schema:
              type: object
              properties:
                configure: {type: string, nullable: true}
                write: {type: string, nullable: true}
                read: {type: string, nullable: true}
      responses:
        '200': {$ref: '#/components/responses/Stops'}
        '201': {description: Created}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deletePermissionsByTenantByUser
      tags: [Access]
      summary: Delete a permission
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/dry_run'}
      responses:
        '200': {$ref: '#/components/responses/Stops'}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/policies:
    get:
      operationId: getPolicies
      tags: [Queues and topics]
      summary: List policies
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/PolicyList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/policies/{vhost}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getPoliciesByVhost
      tags: [Queues and topics]
      summary: List the policies of a tenant
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/PolicyList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/policies/{vhost}/{name}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getPoliciesByVhostByName
      tags: [Queues and topics]
      summary: Get a policy
      description: Needs the tag policymaker.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Policy'}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putPoliciesByVhostByName
      tags: [Queues and topics]
      summary: Create or change a policy
      description: Needs the tag policymaker.
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/PolicySettings'}}}
      responses:
        '201': {description: Created}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deletePoliciesByVhostByName
      tags: [Queues and topics]
      summary: Delete a policy
      description: Needs the tag policymaker.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/problems:
    get:
      operationId: getProblems
      tags: [Health]
      summary: List problems
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ProblemList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/problems/{vhost}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getProblemsByVhost
      tags: [Health]
      summary: List the problems of a tenant
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ProblemList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/publish/{tenant}:
    parameters:
      - {name: tenant, in: path, required: true, schema: {type: string}}
    post:
      operationId: postPublishByTenant
      tags: [Messages]
      summary: Publish the body to an MQTT topic, a queue, an exchange or a Kafka topic
      description: >-
        Needs no tag, only the permission that the same publish needs in its own protocol. The query has exactly one of mqtt_topic, queue, exchange
        and kafka_topic. Errors have the statuses 400, 401, 403, 404, 408, 413, 429 and 503.
      parameters:
        - {name: mqtt_topic, in: query, schema: {type: string}}
        - {name: qos, in: query, description: with mqtt_topic; the default is 1, schema: {type: integer, minimum: 0, maximum: 2}}
        - {name: retain, in: query, description: with mqtt_topic, schema: {type: boolean}}
        - {name: queue, in: query, schema: {type: string}}
        - {name: exchange, in: query, schema: {type: string}}
        - {name: routing_key, in: query, description: with exchange, schema: {type: string}}
        - {name: kafka_topic, in: query, schema: {type: string}}
        - {name: key, in: query, description: the record key; not with mqtt_topic, schema: {type: string}}
        - {name: expiry, in: query, description: 'a duration with its unit, such as 30s; not with kafka_topic', schema: {type: string}}
        - {name: Content-Encoding, in: header, description: becomes that of the message, schema: {type: string}}
        - {name: Idempotency-Key, in: header, description: with the user and the destination it is the deduplication ID, schema: {type: string}}
        - {name: traceparent, in: header, schema: {type: string}}
        - {name: tracestate, in: header, schema: {type: string}}
      requestBody:
        content: {'*/*': {schema: {type: string, format: binary}}}
      responses:
        '200':
          description: The message is confirmed
          content:
            application/json: {schema: {type: object, properties: {routed: {type: boolean, description: false if nothing received it}}, required: [routed]}}
        default: {$ref: '#/components/responses/Error'}
  /api/queues:
    get:
      operationId: getQueues
      tags: [Queues and topics]
      summary: List queues
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/QueueList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/queues/detailed:
    get:
      operationId: getQueuesDetailed
      tags: [Queues and topics]
      summary: List queues
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/QueueList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/queues/{vhost}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getQueuesByVhost
      tags: [Queues and topics]
      summary: List the queues of a tenant
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/QueueList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/queues/{vhost}/{name}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getQueuesByVhostByName
      tags: [Queues and topics]
      summary: Get a queue
      description: Needs the tag management.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/QueueDetails'}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putQueuesByVhostByName
      tags: [Queues and topics]
      summary: Declare a queue
      description: Needs the tag management.
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/QueueSettings'}}}
      responses:
        '201': {description: Created}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteQueuesByVhostByName
      tags: [Queues and topics]
      summary: Delete a queue
      description: Needs the tag management.
      parameters:
        - {name: if-unused, in: query, schema: {type: boolean}}
        - {name: if-empty, in: query, schema: {type: boolean}}
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/queues/{vhost}/{name}/bindings:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getQueuesByVhostByNameBindings
      tags: [Queues and topics]
      summary: List the bindings of a queue
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/BindingList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/queues/{vhost}/{name}/contents:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    delete:
      operationId: deleteQueuesByVhostByNameContents
      tags: [Queues and topics]
      summary: Purge a queue
      description: Needs the tag management.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/queues/{vhost}/{name}/deletion:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getQueuesByVhostByNameDeletion
      tags: [Queues and topics]
      summary: Get what deleting a queue would remove
      description: Needs the tag management.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/QueueDeletion'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/queues/{vhost}/{name}/get:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    post:
      operationId: postQueuesByVhostByNameGet
      tags: [Queues and topics]
      summary: Get messages from a queue
      description: Needs the tag management.
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/GetRequest'}}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Message'}}}}
        default: {$ref: '#/components/responses/Error'}
  /api/queues/{vhost}/{name}/history:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getQueuesByVhostByNameHistory
      tags: [Queues and topics]
      summary: Get a queue's rates and depth of the last hour
      description: Needs the tag management.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {items: {$ref: '#/components/schemas/QueuePoint'}, type: array}}}
        default: {$ref: '#/components/responses/Error'}
  /api/queues/{vhost}/{name}/move:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    post:
      operationId: postQueuesByVhostByNameMove
      tags: [Queues and topics]
      summary: Move the messages of a queue
      description: Needs the tag management.
      requestBody:
        content:
          application/json:
            schema:
              type: object
              properties:
                queue: {type: string}
                exchange: {type: string, nullable: true}
                routing_key: {type: string, nullable: true}
                vhost: {type: string}
                filter: {$ref: '#/components/schemas/MessageFilter'}
      responses:
        '201':
          description: Created
          content:
            application/json:
              schema:
                type: object
                properties: {name: {type: string}, vhost: {type: string}}
                required: [name, vhost]
        default: {$ref: '#/components/responses/Error'}
  /api/queues/{vhost}/{name}/pause:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    post:
      operationId: postQueuesByVhostByNamePause
      tags: [Queues and topics]
      summary: Pause the deliveries of a queue
      description: Needs the tag management.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/queues/{vhost}/{name}/redrive:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getQueuesByVhostByNameRedrive
      tags: [Queues and topics]
      summary: Get whether a queue holds dead letters
      description: Needs the tag management.
      responses:
        '200':
          description: OK
          content:
            application/json: {schema: {type: object, properties: {dead_letters: {type: boolean}}, required: [dead_letters]}}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: postQueuesByVhostByNameRedrive
      tags: [Queues and topics]
      summary: Return dead letters to their queues
      description: Needs the tag management.
      requestBody:
        content:
          application/json:
            schema:
              type: object
              properties:
                queue: {type: string}
                exchange: {type: string, nullable: true}
                routing_key: {type: string, nullable: true}
                vhost: {type: string}
                filter: {$ref: '#/components/schemas/MessageFilter'}
      responses:
        '201':
          description: Created
          content:
            application/json:
              schema:
                type: object
                properties: {name: {type: string}, vhost: {type: string}}
                required: [name, vhost]
        default: {$ref: '#/components/responses/Error'}
  /api/queues/{vhost}/{name}/resume:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    post:
      operationId: postQueuesByVhostByNameResume
      tags: [Queues and topics]
      summary: Resume the deliveries of a queue
      description: Needs the tag management.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/quotas:
    get:
      operationId: getQuotas
      tags: [Quotas]
      summary: List quotas
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/QuotaList'}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putQuotas
      tags: [Quotas]
      summary: Set or remove quotas
      description: Needs the tag management.
      requestBody:
        content:
          application/json:
            schema:
              type: object
              properties:
                vhost: {type: string}
                user: {type: string}
                each_user: {type: boolean}
                limits: {additionalProperties: {type: integer, nullable: true}, type: object, nullable: true}
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/quotas/{vhost}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getQuotasByVhost
      tags: [Quotas]
      summary: List the quotas of a tenant
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/QuotaList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/rebalance/queues:
    post:
      operationId: postRebalanceQueues
      tags: [Cluster]
      summary: Start balancing, under RabbitMQ's path
      description: Needs the tag administrator.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/roles:
    get:
      operationId: getRoles
      tags: [Access]
      summary: List roles
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/RoleList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/roles/{name}:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getRolesByName
      tags: [Access]
      summary: Get a role
      description: Needs the tag administrator.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Role'}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putRolesByName
      tags: [Access]
      summary: Create or change a role
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/dry_run'}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/Role'}}}
      responses:
        '200': {$ref: '#/components/responses/Stops'}
        '201': {description: Created}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteRolesByName
      tags: [Access]
      summary: Delete a role
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/dry_run'}
      responses:
        '200': {$ref: '#/components/responses/Stops'}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/route-test/{vhost}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getRouteTestByVhost
      tags: [Exchanges and bindings]
      summary: Show where a message would go
      description: Needs the tag management.
      parameters:
        - {name: mqtt_topic, in: query, schema: {type: string}}
        - {name: exchange, in: query, schema: {type: string}}
        - {name: routing_key, in: query, schema: {type: string}}
        - {name: user, in: query, schema: {type: string}}
        - {name: publisher_id, in: query, schema: {type: string}}
        - {name: headers, in: query, schema: {type: string}}
        - {name: client_id, in: query, schema: {type: string}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/RouteTest'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/routes:
    get:
      operationId: getRoutes
      tags: [Routes and shovels]
      summary: List routes
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/RouteList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/routes/{vhost}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getRoutesByVhost
      tags: [Routes and shovels]
      summary: List the routes of a tenant
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/RouteList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/routes/{vhost}/{name}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getRoutesByVhostByName
      tags: [Routes and shovels]
      summary: Get a route
      description: Needs the tag policymaker.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Route'}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putRoutesByVhostByName
      tags: [Routes and shovels]
      summary: Create or change a route
      description: Needs the tag policymaker.
      requestBody:
        content:
          application/json:
            schema:
              type: object
              properties:
                name: {type: string}
                vhost: {type: string}
                topic: {type: string}
                exchange: {type: string}
                template: {type: string}
                qos: {type: integer, nullable: true}
                retain: {type: boolean}
                dead_letter: {type: string}
                user: {type: string}
                kept_permissions: {items: {$ref: '#/components/schemas/RolePermission'}, type: array}
                from_beginning: {type: boolean}
      responses:
        '201': {description: Created}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteRoutesByVhostByName
      tags: [Routes and shovels]
      summary: Delete a route
      description: Needs the tag policymaker.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/rules:
    get:
      operationId: getRules
      tags: [Access]
      summary: List rules
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/RuleSetList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/rules/{tenant}/{user}:
    parameters:
      - {$ref: '#/components/parameters/tenant'}
      - {name: user, in: path, required: true, schema: {type: string}}
    get:
      operationId: getRulesByTenantByUser
      tags: [Access]
      summary: Get a user's rules in a tenant
      description: Needs the tag administrator.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/RuleSet'}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putRulesByTenantByUser
      tags: [Access]
      summary: Replace a user's rules in a tenant
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/dry_run'}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/RuleSet'}}}
      responses:
        '200': {$ref: '#/components/responses/Stops'}
        '201': {description: Created}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: postRulesByTenantByUser
      tags: [Access]
      summary: Add to a user's rules in a tenant
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/dry_run'}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/RuleSet'}}}
      responses:
        '200': {$ref: '#/components/responses/Stops'}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteRulesByTenantByUser
      tags: [Access]
      summary: Delete a user's rules in a tenant
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/dry_run'}
      responses:
        '200': {$ref: '#/components/responses/Stops'}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/rules/{tenant}/{user}/test:
    parameters:
      - {$ref: '#/components/parameters/tenant'}
      - {name: user, in: path, required: true, schema: {type: string}}
    get:
      operationId: getRulesByTenantByUserTest
      tags: [Access]
      summary: Test a user's rules
      description: Needs the tag administrator.
      parameters:
        - {name: topic, in: query, schema: {type: string}}
        - {name: resource, in: query, schema: {type: string}}
        - {name: role, in: query, schema: {type: array, items: {type: string}}}
        - {name: client_id, in: query, schema: {type: string}}
        - {name: name, in: query, schema: {type: string}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {items: {$ref: '#/components/schemas/RuleCheck'}, type: array}}}
        default: {$ref: '#/components/responses/Error'}
  /api/session:
    get:
      operationId: getSession
      tags: [Access]
      summary: Get the console's session
      description: Needs the tag management.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ConsoleSession'}}}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: postSession
      tags: [Access]
      summary: Log in to the console
      description: Needs the tag management.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ConsoleSession'}}}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteSession
      tags: [Access]
      summary: Log out of the console
      description: Needs the tag management.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/shovels:
    get:
      operationId: getShovels
      tags: [Routes and shovels]
      summary: List shovels
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ShovelList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/shovels/vhost/{vhost}/{name}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getShovelsVhostByVhostByName
      tags: [Routes and shovels]
      summary: Get a shovel
      description: Needs the tag management.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Shovel'}}}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteShovelsVhostByVhostByName
      tags: [Routes and shovels]
      summary: Delete a shovel
      description: Needs the tag management.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/shovels/vhost/{vhost}/{name}/restart:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    delete:
      operationId: deleteShovelsVhostByVhostByNameRestart
      tags: [Routes and shovels]
      summary: Restart a shovel
      description: Needs the tag management.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/shovels/vhost/{vhost}/{name}/start:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    post:
      operationId: postShovelsVhostByVhostByNameStart
      tags: [Routes and shovels]
      summary: Start a shovel
      description: Needs the tag management.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/shovels/vhost/{vhost}/{name}/stop:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    post:
      operationId: postShovelsVhostByVhostByNameStop
      tags: [Routes and shovels]
      summary: Stop a shovel
      description: Needs the tag management.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/shovels/{vhost}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getShovelsByVhost
      tags: [Routes and shovels]
      summary: List the shovels of a tenant
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ShovelList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/tiered-storage:
    get:
      operationId: getTieredStorage
      tags: [Backups and tiered storage]
      summary: Get the state of tiered storage
      description: Needs the tag monitoring.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/TieredStorage'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/tiered-storage/relocate:
    post:
      operationId: postTieredStorageRelocate
      tags: [Backups and tiered storage]
      summary: Make this node's bucket and prefix the cluster's
      description: Needs the tag administrator.
      requestBody:
        content: {application/json: {schema: {type: object, properties: {force: {type: boolean}}}}}
      responses:
        '200':
          description: OK
          content:
            application/json: {schema: {type: object, properties: {location: {type: string}}, required: [location]}}
        default: {$ref: '#/components/responses/Error'}
  /api/topic-key:
    get:
      operationId: getTopicKey
      tags: [Exchanges and bindings]
      summary: Explain a binding key on amq.topic
      description: Needs the tag management.
      parameters:
        - {name: key, in: query, schema: {type: string}}
      responses:
        '200':
          description: OK
          content:
            application/json:
              schema: {type: object, properties: {matches: {type: string}, warning: {type: string}}, required: [matches]}
        default: {$ref: '#/components/responses/Error'}
  /api/topic-permissions:
    get:
      operationId: getTopicPermissions
      tags: [Access]
      summary: List topic permissions
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/TopicPermissionList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/topic-permissions/{tenant}/{user}:
    parameters:
      - {$ref: '#/components/parameters/tenant'}
      - {name: user, in: path, required: true, schema: {type: string}}
    get:
      operationId: getTopicPermissionsByTenantByUser
      tags: [Access]
      summary: List a user's topic permissions in a tenant
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/TopicPermissionList'}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putTopicPermissionsByTenantByUser
      tags: [Access]
      summary: Create or change a topic permission
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/dry_run'}
      requestBody:
        content:
          application/json:
            schema:
              type: object
              properties:
                exchange: {type: string, nullable: true}
                write: {type: string, nullable: true}
                read: {type: string, nullable: true}
      responses:
        '200': {$ref: '#/components/responses/Stops'}
        '201': {description: Created}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteTopicPermissionsByTenantByUser
      tags: [Access]
      summary: Delete a user's topic permissions in a tenant
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/dry_run'}
      responses:
        '200': {$ref: '#/components/responses/Stops'}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/topic-permissions/{tenant}/{user}/{exchange}:
    parameters:
      - {$ref: '#/components/parameters/tenant'}
      - {name: user, in: path, required: true, schema: {type: string}}
      - {name: exchange, in: path, required: true, schema: {type: string}}
    delete:
      operationId: deleteTopicPermissionsByTenantByUserByExchange
      tags: [Access]
      summary: Delete a topic permission
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/dry_run'}
      responses:
        '200': {$ref: '#/components/responses/Stops'}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/topics:
    get:
      operationId: getTopics
      tags: [Queues and topics]
      summary: List topics
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/TopicList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/topics/{vhost}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getTopicsByVhost
      tags: [Queues and topics]
      summary: List the topics of a tenant
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/TopicList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/topics/{vhost}/{name}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getTopicsByVhostByName
      tags: [Queues and topics]
      summary: Get a topic
      description: Needs the tag management.
      responses:
        '200':
          description: OK
          content:
            application/json:
              schema:
                type: object
                properties:
                  name: {type: string}
                  vhost: {type: string}
                  id: {type: string}
                  kind: {type: string, description: 'plain, filter or linked'}
                  partitions: {type: integer}
                  durable: {type: boolean}
                  queue: {type: boolean, description: declared as a queue}
                  auto: {type: boolean, description: deleted with its last consumer}
                  groups: {type: integer}
                  retention_ms: {type: integer}
                  compacted: {type: boolean, description: cleanup.policy includes compact}
                  placement: {type: string}
                  migrating: {type: boolean, description: a read-only copy of a Kafka topic}
                  names: {$ref: '#/components/schemas/NamesByProtocol'}
                  receives_mqtt: {type: boolean}
                  state: {type: string}
                  leader: {type: string, description: empty while the state is down}
                  node: {type: string, description: 'the leader, or the first member while there is none'}
                  members: {items: {type: string}, type: array, nullable: true}
                  online: {items: {type: string}, type: array, nullable: true}
                  data_group: {type: integer, description: absent for a topic in a node's memory}
                  open_transaction: {$ref: '#/components/schemas/OpenTransaction'}
                  published: {type: integer, description: since the leader's node started}
                  publish_rate: {type: number}
                  messages: {type: integer, description: 'offsets in the log, including acknowledged messages'}
                  disk_bytes: {type: integer}
                  bucket_bytes: {type: integer}
                  oldest_record_age_ms: {type: integer, description: 0 if the log is empty}
                  partition_details: {items: {$ref: '#/components/schemas/Partition'}, type: array, nullable: true}
                required: [name, vhost, id, kind, partitions, durable, queue, auto, groups, retention_ms, compacted, names, receives_mqtt, state, leader, node, members, online,
                  partition_details]
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putTopicsByVhostByName
      tags: [Queues and topics]
      summary: Create or change a topic
      description: Needs the tag management.
      requestBody:
        content:
          application/json:
            schema:
              type: object
              properties:
                partitions: {type: integer, nullable: true}
                retention_ms: {type: integer, nullable: true}
                placement: {type: string}
      responses:
        '201': {description: Created}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteTopicsByVhostByName
      tags: [Queues and topics]
      summary: Delete a topic
      description: Needs the tag management.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/topics/{vhost}/{name}/bindings:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getTopicsByVhostByNameBindings
      tags: [Queues and topics]
      summary: List the bindings of a topic
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/BindingList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/topics/{vhost}/{name}/config:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getTopicsByVhostByNameConfig
      tags: [Queues and topics]
      summary: Get the settings of a topic
      description: Needs the tag management.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {items: {$ref: '#/components/schemas/TopicSetting'}, type: array}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putTopicsByVhostByNameConfig
      tags: [Queues and topics]
      summary: Change the settings of a topic
      description: Needs the tag management.
      requestBody:
        content:
          application/json:
            schema:
              type: object
              properties:
                config: {additionalProperties: true, type: object, nullable: true}
                partitions: {type: integer, nullable: true}
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/topics/{vhost}/{name}/receive-mqtt:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    put:
      operationId: putTopicsByVhostByNameReceiveMqtt
      tags: [Queues and topics]
      summary: Let a queue or topic receive the MQTT topic of its name
      description: Needs the tag administrator.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/topics/{vhost}/{name}/settled:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      operationId: getTopicsByVhostByNameSettled
      tags: [Queues and topics]
      summary: Get the records that all share groups have settled
      description: Needs the tag management.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/SettledRecords'}}}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteTopicsByVhostByNameSettled
      tags: [Queues and topics]
      summary: Delete the records that all share groups have settled
      description: Needs the tag management.
      parameters:
        - {name: force, in: query, schema: {type: boolean}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/SettledRecords'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/transactions:
    get:
      operationId: getTransactions
      tags: [Groups and transactions]
      summary: List Kafka transactions
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
        - {name: all, in: query, schema: {type: boolean}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/TransactionList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/transactions/{tenant}/{id}/abort:
    parameters:
      - {$ref: '#/components/parameters/tenant'}
      - {name: id, in: path, required: true, schema: {type: string}}
    post:
      operationId: postTransactionsByTenantByIdAbort
      tags: [Groups and transactions]
      summary: Abort a Kafka transaction
      description: Needs the tag administrator.
      parameters:
        - {name: started_at, in: query, schema: {type: integer}}
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/transactions/{vhost}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getTransactionsByVhost
      tags: [Groups and transactions]
      summary: List the Kafka transactions of a tenant
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
        - {name: all, in: query, schema: {type: boolean}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/TransactionList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/transactions/{vhost}/{id}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
      - {name: id, in: path, required: true, schema: {type: string}}
    get:
      operationId: getTransactionsByVhostById
      tags: [Groups and transactions]
      summary: Get a Kafka transaction
      description: Needs the tag management.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/Transaction'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/user-limits:
    get:
      operationId: getUserLimits
      tags: [Quotas]
      summary: List user limits
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/LimitsList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/user-limits/{user}:
    parameters:
      - {name: user, in: path, required: true, schema: {type: string}}
    get:
      operationId: getUserLimitsByUser
      tags: [Quotas]
      summary: List the limits of a user
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/LimitsList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/user-limits/{user}/{name}:
    parameters:
      - {name: user, in: path, required: true, schema: {type: string}}
      - {name: name, in: path, required: true, schema: {type: string}}
    put:
      operationId: putUserLimitsByUserByName
      tags: [Quotas]
      summary: Create or change a user limit
      description: Needs the tag administrator.
      requestBody:
        content: {application/json: {schema: {type: object, properties: {value: {type: integer, nullable: true}}}}}
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteUserLimitsByUserByName
      tags: [Quotas]
      summary: Delete a user limit
      description: Needs the tag administrator.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/users:
    get:
      operationId: getUsers
      tags: [Access]
      summary: List users
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/UserList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/users/bulk-delete:
    post:
      operationId: postUsersBulkDelete
      tags: [Access]
      summary: Delete several users
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/dry_run'}
      requestBody:
        content:
          application/json:
            schema:
              type: object
              properties: {users: {items: {type: string}, type: array, nullable: true}}
      responses:
        '200': {$ref: '#/components/responses/Stops'}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/users/without-permissions:
    get:
      operationId: getUsersWithoutPermissions
      tags: [Access]
      summary: List the users without permissions
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/UserList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/users/{user}:
    parameters:
      - {name: user, in: path, required: true, schema: {type: string}}
    get:
      operationId: getUsersByUser
      tags: [Access]
      summary: Get a user
      description: Needs the tag administrator.
      parameters:
        - {name: columns, in: query, schema: {type: string}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/User'}}}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putUsersByUser
      tags: [Access]
      summary: Create or change a user
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/dry_run'}
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/UserSettings'}}}
      responses:
        '200': {$ref: '#/components/responses/Stops'}
        '201': {description: Created}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteUsersByUser
      tags: [Access]
      summary: Delete a user
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/dry_run'}
      responses:
        '200': {$ref: '#/components/responses/Stops'}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/users/{user}/access:
    parameters:
      - {name: user, in: path, required: true, schema: {type: string}}
    get:
      operationId: getUsersByUserAccess
      tags: [Access]
      summary: List all that applies to a user, from every source
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/AccessRowList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/users/{user}/deletion:
    parameters:
      - {name: user, in: path, required: true, schema: {type: string}}
    get:
      operationId: getUsersByUserDeletion
      tags: [Access]
      summary: List the objects that act for a user
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/OwnedList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/users/{user}/permissions:
    parameters:
      - {name: user, in: path, required: true, schema: {type: string}}
    get:
      operationId: getUsersByUserPermissions
      tags: [Access]
      summary: List the permissions of a user
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/PermissionList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/users/{user}/rules:
    parameters:
      - {name: user, in: path, required: true, schema: {type: string}}
    get:
      operationId: getUsersByUserRules
      tags: [Access]
      summary: List the rules of a user
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/RuleSetList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/users/{user}/topic-permissions:
    parameters:
      - {name: user, in: path, required: true, schema: {type: string}}
    get:
      operationId: getUsersByUserTopicPermissions
      tags: [Access]
      summary: List the topic permissions of a user
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/TopicPermissionList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/version:
    get:
      operationId: getVersion
      tags: [Cluster]
      summary: Get the version of RabbitMQ whose API this follows
      description: Needs the tag management.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {type: string}}}
        default: {$ref: '#/components/responses/Error'}
  /api/vhost-limits:
    get:
      operationId: getVhostLimits
      tags: [Quotas]
      summary: List tenant limits
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/LimitsList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/vhost-limits/{tenant}/{name}:
    parameters:
      - {$ref: '#/components/parameters/tenant'}
      - {name: name, in: path, required: true, schema: {type: string}}
    put:
      operationId: putVhostLimitsByTenantByName
      tags: [Quotas]
      summary: Create or change a tenant limit
      description: Needs the tag administrator.
      requestBody:
        content: {application/json: {schema: {type: object, properties: {value: {type: integer, nullable: true}}}}}
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteVhostLimitsByTenantByName
      tags: [Quotas]
      summary: Delete a tenant limit
      description: Needs the tag administrator.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/vhost-limits/{vhost}:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getVhostLimitsByVhost
      tags: [Quotas]
      summary: List the tenant limits of a tenant
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/LimitsList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/vhosts:
    get:
      operationId: getVhosts
      tags: [Access]
      summary: List tenants
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/VHostList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/vhosts/{tenant}:
    parameters:
      - {$ref: '#/components/parameters/tenant'}
    put:
      operationId: putVhostsByTenant
      tags: [Access]
      summary: Create or change a tenant
      description: Needs the tag administrator.
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/VHostSettings'}}}
      responses:
        '201': {description: Created}
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
    get:
      operationId: getVhostsByTenant
      tags: [Access]
      summary: Get a tenant
      description: Needs the tag administrator.
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/VHost'}}}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteVhostsByTenant
      tags: [Access]
      summary: Delete a tenant
      description: Needs the tag administrator.
      responses:
        '204': {description: Done}
        default: {$ref: '#/components/responses/Error'}
  /api/vhosts/{tenant}/permissions:
    parameters:
      - {$ref: '#/components/parameters/tenant'}
    get:
      operationId: getVhostsByTenantPermissions
      tags: [Access]
      summary: List the permissions of a tenant
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/PermissionList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/vhosts/{tenant}/rules:
    parameters:
      - {$ref: '#/components/parameters/tenant'}
    get:
      operationId: getVhostsByTenantRules
      tags: [Access]
      summary: List the rules of a tenant
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/RuleSetList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/vhosts/{tenant}/topic-permissions:
    parameters:
      - {$ref: '#/components/parameters/tenant'}
    get:
      operationId: getVhostsByTenantTopicPermissions
      tags: [Access]
      summary: List the topic permissions of a tenant
      description: Needs the tag administrator.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/TopicPermissionList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/vhosts/{vhost}/channels:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getVhostsByVhostChannels
      tags: [Access]
      summary: List the channels of a tenant
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ChannelList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/vhosts/{vhost}/connections:
    parameters:
      - {$ref: '#/components/parameters/vhost'}
    get:
      operationId: getVhostsByVhostConnections
      tags: [Access]
      summary: List the connections of a tenant
      description: Needs the tag management.
      parameters:
        - {$ref: '#/components/parameters/page'}
        - {$ref: '#/components/parameters/page_size'}
        - {$ref: '#/components/parameters/name'}
        - {$ref: '#/components/parameters/use_regex'}
        - {$ref: '#/components/parameters/sort'}
        - {$ref: '#/components/parameters/sort_reverse'}
        - {$ref: '#/components/parameters/columns'}
        - {name: search, in: query, schema: {type: string}}
      responses:
        '200':
          description: OK
          content: {application/json: {schema: {$ref: '#/components/schemas/ConnectionList'}}}
        default: {$ref: '#/components/responses/Error'}
  /api/whoami:
    get:
      operationId: getWhoami
      tags: [Access]
      summary: Get the user's name and tags
      description: Needs the tag management.
      responses:
        '200':
          description: OK
          content:
            application/json:
              schema:
                type: object
                properties: {name: {type: string}, tags: {items: {type: string}, type: array, nullable: true}}
                required: [name, tags]
        default: {$ref: '#/components/responses/Error'}
  /debug/pprof/:
    get:
      operationId: getProfiles
      tags: [Cluster]
      summary: List Go's profiles, which are below this path
      description: Needs the tag administrator.
      responses:
        '200':
          description: OK
          content: {'*/*': {}}
        default: {description: The request has failed}
  /health/live:
    get:
      operationId: getLiveness
      tags: [Health]
      summary: Check that the process runs
      security: []
      responses:
        '200':
          description: OK
          content: {'*/*': {}}
        default: {description: The request has failed}
  /health/ready:
    get:
      operationId: getReadiness
      tags: [Health]
      summary: Check that the node can serve clients
      security: []
      responses:
        '200':
          description: OK
          content: {'*/*': {}}
        default: {description: The request has failed}
  /metrics:
    get:
      operationId: getMetrics
      tags: [Health]
      summary: Get the node's metrics in the format of Prometheus
      security: []
      responses:
        '200':
          description: OK
          content: {text/plain: {}}
        default: {description: The request has failed}
  /metrics/per-object:
    get:
      operationId: getMetricsPerObject
      tags: [Health]
      summary: Get the metrics of each queue, topic and group
      description: Needs the tag monitoring.
      responses:
        '200':
          description: OK
          content: {text/plain: {}}
        default: {description: The request has failed}
components:
  securitySchemes: {password: {type: http, scheme: basic}, token: {type: http, scheme: bearer, bearerFormat: JWT}}
  parameters:
    vhost:
      name: vhost
      in: path
      required: true
      description: A tenant. The default one is /, which is %2F in a URL.
      schema: {type: string}
    tenant:
      name: tenant
      in: path
      required: true
      description: A tenant. The default one is /, which is %2F in a URL.
      schema: {type: string}
    page:
      name: page
      in: query
      description: Selects a page, from 1. The response is then an object with the list in items.
      schema: {type: integer}
    dry_run: {name: dry_run, in: query, description: 'Changes nothing, and lists what the change would stop.', schema: {type: boolean}}
    page_size: {name: page_size, in: query, description: '100 by default, and at most 500.', schema: {type: integer}}
    name:
      name: name
      in: query
      description: Keeps the entries whose name contains this text.
      schema: {type: string}
    use_regex: {name: use_regex, in: query, description: Makes name an RE2 expression., schema: {type: boolean}}
    sort:
      name: sort
      in: query
      description: The field to sort by. Dots select nested fields.
      schema: {type: string}
    sort_reverse: {name: sort_reverse, in: query, description: Reverses the order., schema: {type: boolean}}
    columns:
      name: columns
      in: query
      description: The fields to return, separated by commas. The others are omitted even if they are required.
      schema: {type: string}
  responses:
    Stops:
      description: With dry_run, the objects that the change would stop
      content: {application/json: {schema: {$ref: '#/components/schemas/OwnedList'}}}
    Error:
      description: The request has failed. http.md lists the status codes.
      content: {application/json: {schema: {$ref: '#/components/schemas/Error'}}}
  schemas:
    ACL:
      type: object
      properties:
        effect: {type: string}
        access: {type: string}
        resource: {type: string}
        name: {type: string, description: may be omitted for the cluster}
        prefix: {type: boolean}
    AccessRow:
      type: object
      properties:
        vhost: {type: string}
        user: {type: string}
        role: {type: string}
        effect: {type: string, description: 'allow, deny, or narrow for a topic permission'}
        access: {type: string}
        resource: {type: string}
        match: {type: string, description: says in words what the other fields select}
        filter: {type: string}
        except: {items: {type: string}, type: array}
        others: {type: boolean}
        name: {type: string}
        prefix: {type: string}
        pattern: {type: string}
        exchange: {type: string}
      required: [vhost, effect, access, resource, match]
    AccessRowList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/AccessRow'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/AccessRow'}}}
    Application:
      type: object
      properties: {name: {type: string}, description: {type: string}, version: {type: string}}
      required: [name, description, version]
    Backup:
      type: object
      properties:
        id: {type: string}
        cluster: {type: string}
        node: {type: string}
        started_at: {format: date-time, type: string}
        seconds: {type: number}
        files: {type: integer}
        bytes: {type: integer}
        corrupt_segments: {items: {type: string}, type: array, nullable: true}
        error: {type: string, description: 'it is incomplete, or its manifest is invalid'}
      required: [cluster, node, seconds, files, bytes, corrupt_segments]
    BackupRequest:
      type: object
      properties:
        directory: {type: string}
        bucket: {type: boolean}
        full: {type: boolean}
        rate: {type: integer, description: bytes per second; 0 means unlimited}
    BackupRun:
      type: object
      properties:
        node: {type: string}
        started_at: {format: date-time, type: string}
        ended_at: {format: date-time, type: string}
        id: {type: string}
        bytes: {type: integer}
        stored_bytes: {type: integer}
        error: {type: string}
      required: [node, started_at]
    BehindReader:
      type: object
      properties:
        name: {type: string}
        kind: {type: string, description: 'kafka for a consumer group, stream, or replay for the replay consumers of a queue'}
        records: {type: integer}
      required: [name, kind, records]
    Binding:
      type: object
      properties:
        source: {type: string}
        vhost: {type: string}
        destination: {type: string}
        destination_type: {type: string}
        routing_key: {type: string}
        arguments: {additionalProperties: true, type: object, nullable: true}
        properties_key: {type: string}
      required: [source, vhost, destination, destination_type, routing_key, arguments, properties_key]
    BindingList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/Binding'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/Binding'}}}
    BrowsedMessage:
      type: object
      properties:
        partition: {type: integer}
        offset: {type: integer}
        timestamp: {type: integer, description: Unix milliseconds}
        protocol: {type: string}
        exchange: {type: string}
        routing_key: {type: string}
        key: {type: string, description: 'Kafka record key, up to 64 KiB; invalid UTF-8 is replaced'}
        properties: {nullable: true}
        state: {type: string}
        settled: {type: boolean}
        payload_bytes: {type: integer, description: before truncation}
        payload_encoding: {type: string, description: '"string", or "base64" if it is not UTF-8'}
        truncated: {type: boolean}
        payload: {type: string}
      required: [partition, offset, timestamp, protocol, exchange, routing_key, key, properties, payload_bytes, payload_encoding, truncated, payload]
    Channel:
      type: object
      properties:
        name: {type: string}
        number: {type: integer}
        connection_details: {$ref: '#/components/schemas/ConnectionRef'}
        node: {type: string}
        vhost: {type: string}
        user: {type: string}
        user_who_performed_action: {type: string}
        state: {type: string}
        consumer_count: {type: integer}
        messages_unacknowledged: {type: integer}
        prefetch_count: {type: integer}
        confirm: {type: boolean}
        transactional: {type: boolean}
        messages_unconfirmed: {type: integer}
        message_stats: {$ref: '#/components/schemas/ChannelStats'}
        links: {items: {$ref: '#/components/schemas/Link'}, type: array}
      required: [name, number, connection_details, node, vhost, user, user_who_performed_action, state, consumer_count, messages_unacknowledged, prefetch_count, confirm, transactional,
        messages_unconfirmed, message_stats]
    ChannelList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/Channel'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/Channel'}}}
    ChannelRef:
      type: object
      properties:
        name: {type: string}
        number: {type: integer}
        connection_name: {type: string}
        client_name: {type: string, description: the name that the client gave itself; not in RabbitMQ}
        node: {type: string}
        peer_host: {type: string}
        peer_port: {type: integer}
        user: {type: string}
      required: [name, number, connection_name, node, peer_host, peer_port, user]
    ChannelStats:
      type: object
      properties:
        publish: {type: integer}
        publish_details: {$ref: '#/components/schemas/Rate'}
        confirm: {type: integer}
        confirm_details: {$ref: '#/components/schemas/Rate'}
        deliver_get: {type: integer}
        deliver_get_details: {$ref: '#/components/schemas/Rate'}
        ack: {type: integer}
        ack_details: {$ref: '#/components/schemas/Rate'}
      required: [publish, publish_details, confirm, confirm_details, deliver_get, deliver_get_details, ack, ack_details]
    Checksum:
      type: object
      properties:
        catalog: {type: boolean}
        data_group: {type: integer}
        vhost: {type: string}
        topic: {type: string}
        partition: {type: integer}
        index: {type: integer}
        start: {type: integer}
        end: {type: integer}
        records: {type: string}
        share_groups: {type: string}
      required: [vhost, topic, partition, index, start, end, records, share_groups]
    Churn:
      type: object
      properties: {connection_created: {type: integer}, connection_closed: {type: integer}}
      required: [connection_created, connection_closed]
    ClientEvent:
      type: object
      properties:
        timestamp: {type: integer, description: Unix milliseconds}
        event: {type: string}
        reason: {type: string}
        count: {type: integer}
        protocol: {type: string}
        client_id: {type: string}
        user: {type: string}
        vhost: {type: string}
        peer_host: {type: string}
        peer_port: {type: integer}
        node: {type: string}
      required: [timestamp, event, count, protocol, client_id, user, vhost, peer_host, peer_port, node]
    Cluster:
      type: object
      properties:
        cluster: {type: string}
        node: {type: string}
        refused: {type: string}
        version: {$ref: '#/components/schemas/ClusterVersion'}
        nodes: {items: {$ref: '#/components/schemas/ClusterNode'}, type: array, nullable: true}
        groups: {items: {$ref: '#/components/schemas/ClusterGroup'}, type: array, nullable: true}
        replication_factor: {type: integer}
        rebalance: {$ref: '#/components/schemas/Rebalance'}
        clock_problems: {items: {type: string}, type: array}
      required: [cluster, node, version, nodes, groups, replication_factor, rebalance]
    ClusterGroup:
      type: object
      properties:
        data_group: {type: integer}
        leader: {type: string}
        term: {type: integer}
        commit: {type: integer}
        voters: {items: {type: string}, type: array, nullable: true}
        learners: {items: {type: string}, type: array, nullable: true}
        lagging: {items: {type: string}, type: array, nullable: true}
        quorum: {type: boolean}
        replicas:
          items: {type: string}
          type: array
          nullable: true
          description: assigned; the first is the preferred leader
        pinned: {type: boolean, description: an operator chose the preferred leader}
        ready: {type: boolean}
        dedicated: {type: boolean}
        load: {$ref: '#/components/schemas/Load'}
      required: [data_group, leader, term, commit, voters, learners, lagging, quorum, replicas, pinned, ready, dedicated, load]
    ClusterNode:
      type: object
      properties:
        name: {type: string}
        state: {type: string}
        address: {type: string}
        zone: {type: string}
        draining: {type: boolean}
        disk_low: {type: boolean}
        disk_slow: {type: boolean}
        version: {type: string}
        listeners: {additionalProperties: {type: string}, type: object, nullable: true}
        leads: {items: {type: integer}, type: array, nullable: true}
        replicas: {items: {$ref: '#/components/schemas/ClusterReplica'}, type: array, nullable: true}
        removal: {$ref: '#/components/schemas/Removal'}
        load: {$ref: '#/components/schemas/Load'}
        stored_bytes: {type: integer}
        settings_mismatches: {items: {type: string}, type: array}
        clock_offset_ms: {type: integer}
      required: [name, state, address, zone, draining, disk_low, disk_slow, version, listeners, leads, replicas, load, stored_bytes, clock_offset_ms]
    ClusterReplica:
      type: object
      properties:
        data_group: {type: integer}
        leader: {type: boolean}
        voter: {type: boolean}
        fully_replicated: {type: boolean}
        behind: {type: boolean}
        applied: {type: integer}
        lag: {type: integer}
        missing_bytes: {type: integer}
      required: [data_group, leader, voter, fully_replicated, behind, applied, lag, missing_bytes]
    ClusterVersion:
      type: object
      properties:
        cluster_version: {type: integer}
        available: {type: integer, description: the highest that all nodes support}
        nodes: {items: {$ref: '#/components/schemas/NodeVersion'}, type: array, nullable: true}
      required: [cluster_version, available, nodes]
    Connection:
      type: object
      properties:
        name: {type: string}
        user_provided_name: {type: string}
        client_id: {type: string}
        container_id: {type: string}
        connection_id: {type: integer}
        node: {type: string}
        vhost: {type: string}
        user: {type: string}
        user_who_performed_action: {type: string}
        protocol: {type: string}
        auth_mechanism: {type: string}
        state: {type: string}
        type: {type: string}
        channels: {type: integer}
        consumer_count: {type: integer}
        connected_at: {type: integer, description: milliseconds}
        timeout: {type: integer, description: heartbeat interval in seconds}
        peer_host: {type: string}
        peer_port: {type: integer}
        host: {type: string}
        port: {type: integer}
        ssl: {type: boolean}
        client_properties: {additionalProperties: true, type: object, nullable: true}
        ssl_protocol: {type: string}
        ssl_cipher: {type: string}
        peer_cert_subject: {type: string}
        peer_cert_issuer: {type: string}
        recv_oct: {type: integer}
        recv_oct_details: {$ref: '#/components/schemas/Rate'}
        send_oct: {type: integer}
        send_oct_details: {$ref: '#/components/schemas/Rate'}
      required: [name, connection_id, node, vhost, user, user_who_performed_action, protocol, auth_mechanism, state, type, channels, consumer_count, connected_at, timeout,
        peer_host, peer_port, host, port, ssl, client_properties, recv_oct, recv_oct_details, send_oct, send_oct_details]
    ConnectionList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/Connection'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/Connection'}}}
    ConnectionRef:
      type: object
      properties: {name: {type: string}, peer_host: {type: string}, peer_port: {type: integer}}
      required: [name, peer_host, peer_port]
    ConsoleSession:
      type: object
      properties:
        name: {type: string}
        tags: {items: {type: string}, type: array, nullable: true}
        csrf_token: {type: string}
      required: [name, tags]
    Consumer:
      type: object
      properties:
        consumer_tag: {type: string}
        queue: {$ref: '#/components/schemas/ResourceName'}
        channel_details: {$ref: '#/components/schemas/ChannelRef'}
        ack_required: {type: boolean}
        exclusive: {type: boolean}
        prefetch_count: {type: integer}
        consumer_timeout: {type: integer, description: milliseconds; 0 if there is none}
        active: {type: boolean}
        activity_status: {type: string, description: '"unknown" if the queue is down'}
        arguments: {additionalProperties: true, type: object, nullable: true}
        protocol: {type: string, description: 'amqp, amqp10, mqtt or kafka; not in RabbitMQ'}
      required: [consumer_tag, queue, channel_details, ack_required, exclusive, prefetch_count, consumer_timeout, active, activity_status, arguments, protocol]
    ConsumerList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/Consumer'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/Consumer'}}}
    Context:
      type: object
      properties:
        node: {type: string}
        description: {type: string}
        path: {type: string}
        port: {type: integer}
        ssl_opts: {items: {type: string}, type: array, nullable: true}
      required: [node, description, path, port, ssl_opts]
    CopyState:
      type: object
      properties:
        kind: {type: string}
        name: {type: string}
        state: {type: string}
        retry_at: {type: integer, description: Unix milliseconds}
        failed_deliveries: {type: integer}
        filter: {type: string}
        offline: {type: boolean, description: the session has no connection}
        consumer: {$ref: '#/components/schemas/LogConsumer'}
      required: [kind, name, state]
    DeadLetter:
      type: object
      properties:
        queue: {type: string}
        reason: {type: string}
        count: {type: integer}
        fingerprint: {type: string}
      required: [queue, reason, count, fingerprint]
    Definitions:
      type: object
      description: RabbitMQ's format, with the further fields that http.md lists.
      additionalProperties: true
      properties:
        users: {type: array, items: {type: object, additionalProperties: true}}
        vhosts: {type: array, items: {type: object, additionalProperties: true}}
        permissions: {type: array, items: {type: object, additionalProperties: true}}
        topic_permissions: {type: array, items: {type: object, additionalProperties: true}}
        policies: {type: array, items: {type: object, additionalProperties: true}}
        parameters: {type: array, items: {type: object, additionalProperties: true}}
        global_parameters: {type: array, items: {type: object, additionalProperties: true}}
        queues: {type: array, items: {type: object, additionalProperties: true}}
        exchanges: {type: array, items: {type: object, additionalProperties: true}}
        bindings: {type: array, items: {type: object, additionalProperties: true}}
        topics: {type: array, items: {type: object, additionalProperties: true}}
        roles: {type: array, items: {type: object, additionalProperties: true}}
        routes: {type: array, items: {type: object, additionalProperties: true}}
    Depth:
      type: object
      properties:
        messages: {type: integer}
        messages_details: {$ref: '#/components/schemas/Rate'}
        messages_ready: {type: integer}
        messages_ready_details: {$ref: '#/components/schemas/Rate'}
        messages_unacknowledged: {type: integer}
        messages_unacknowledged_details: {$ref: '#/components/schemas/Rate'}
        messages_delayed: {type: integer}
      required: [messages, messages_details, messages_ready, messages_ready_details, messages_unacknowledged, messages_unacknowledged_details, messages_delayed]
    EmptyList:
      oneOf:
        - {type: array, items: {type: object, properties: {}}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {type: object, properties: {}}}}
    Error:
      type: object
      required: [error, reason]
      properties: {error: {type: string}, reason: {type: string}}
      additionalProperties: true
    Exchange:
      type: object
      properties:
        name: {type: string}
        vhost: {type: string}
        type: {type: string}
        durable: {type: boolean}
        auto_delete: {type: boolean}
        internal: {type: boolean}
        arguments: {additionalProperties: true, type: object, nullable: true}
        policy: {type: string}
        user_who_performed_action: {type: string}
        message_stats: {$ref: '#/components/schemas/ExchangeStats'}
        log: {$ref: '#/components/schemas/ExchangeLog'}
      required: [name, vhost, type, durable, auto_delete, internal, arguments, user_who_performed_action, message_stats]
    ExchangeList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/Exchange'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/Exchange'}}}
    ExchangeLog:
      type: object
      properties:
        exchange: {type: string}
        vhost: {type: string}
        topic: {type: string}
        user: {type: string, description: 'empty: no permissions apply'}
        kept_permissions: {items: {$ref: '#/components/schemas/RolePermission'}, type: array}
        partitions: {type: integer}
        retention_ms: {type: integer}
        state: {type: string, description: running or blocked}
        reason: {type: string, description: why it is blocked}
        outlives_user: {type: boolean}
      required: [exchange, topic, partitions, retention_ms, state, outlives_user]
    ExchangeSettings:
      type: object
      properties:
        type: {type: string}
        durable: {type: boolean}
        auto_delete: {type: boolean}
        internal: {type: boolean}
        arguments: {type: object, additionalProperties: true, nullable: true}
    ExchangeStats:
      type: object
      properties:
        publish_in: {type: integer}
        publish_in_details: {$ref: '#/components/schemas/Rate'}
        publish_out: {type: integer}
        publish_out_details: {$ref: '#/components/schemas/Rate'}
      required: [publish_in, publish_in_details, publish_out, publish_out_details]
    ExchangeType:
      type: object
      properties: {name: {type: string}, description: {type: string}, enabled: {type: boolean}}
      required: [name, description, enabled]
    FeatureFlag:
      type: object
      properties:
        name: {type: string}
        desc: {type: string}
        doc_url: {type: string}
        state: {type: string}
        stability: {type: string}
        provided_by: {type: string}
      required: [name, desc, doc_url, state, stability, provided_by]
    FeatureFlagList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/FeatureFlag'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/FeatureFlag'}}}
    FilterCondition:
      type: object
      properties: {name: {type: string}, operator: {type: string, enum: ['=', '!=', '<', '<=', '>', '>=']}, value: {type: string}}
    FoundCopy:
      type: object
      properties:
        kind: {type: string}
        name: {type: string}
        topic_kind: {type: string}
        partition: {type: integer}
        offset: {type: integer}
        timestamp: {type: integer, description: Unix milliseconds}
        protocol: {type: string}
        exchange: {type: string}
        routing_key: {type: string}
        key: {type: string, description: 'Kafka record key, up to 64 KiB; invalid UTF-8 is replaced'}
        properties: {nullable: true}
        state: {type: string}
        settled: {type: boolean}
        payload_bytes: {type: integer, description: before truncation}
        payload_encoding: {type: string, description: '"string", or "base64" if it is not UTF-8'}
        truncated: {type: boolean}
        arrived: {type: integer, description: Unix milliseconds}
        due: {type: integer, description: when a delayed message is routed}
        fingerprint: {type: string}
        dead_letter: {$ref: '#/components/schemas/DeadLetter'}
        groups: {items: {$ref: '#/components/schemas/CopyState'}, type: array, nullable: true}
        incomplete: {type: boolean, description: there may be more groups}
        payload: {type: string}
      required: [kind, name, partition, offset, timestamp, protocol, exchange, routing_key, key, properties, payload_bytes, payload_encoding, truncated, arrived, fingerprint,
        groups, payload]
    GetRequest:
      type: object
      properties:
        count: {type: integer, nullable: true}
        ackmode: {type: string, nullable: true}
        encoding: {type: string, nullable: true}
        truncate: {type: integer, nullable: true}
    GlobalParameter:
      type: object
      properties: {name: {type: string}, value: {nullable: true}}
    GlobalParameterList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/GlobalParameter'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/GlobalParameter'}}}
    Group:
      type: object
      properties:
        name: {type: string, description: 'queue name, share address or Kafka group ID'}
        vhost: {type: string}
        kind: {type: string, description: 'queue, share, route or kafka'}
        state: {type: string}
        topic: {type: string}
        topics: {items: {type: string}, type: array, nullable: true, description: a Kafka group may read several}
        declared: {type: boolean}
        members: {type: integer}
        messages_ready: {type: integer}
        messages_unacknowledged: {type: integer}
        delivered: {type: integer, description: since the leader's node started}
        settled: {type: integer}
        lag: {type: integer, description: messages that are not acknowledged or committed}
      required: [name, vhost, kind, state, topic, topics, declared]
    GroupDetails:
      type: object
      properties:
        name: {type: string, description: 'queue name, share address or Kafka group ID'}
        vhost: {type: string}
        kind: {type: string, description: 'queue, share, route or kafka'}
        state: {type: string}
        topic: {type: string}
        topics: {items: {type: string}, type: array, nullable: true, description: a Kafka group may read several}
        declared: {type: boolean}
        members: {type: integer}
        messages_ready: {type: integer}
        messages_unacknowledged: {type: integer}
        delivered: {type: integer, description: since the leader's node started}
        settled: {type: integer}
        lag: {type: integer, description: messages that are not acknowledged or committed}
        partitions: {items: {$ref: '#/components/schemas/Progress'}, type: array, nullable: true}
      required: [name, vhost, kind, state, topic, topics, declared, partitions]
    GroupList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/Group'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/Group'}}}
    HealthCheck:
      type: object
      required: [status]
      properties: {status: {type: string, enum: [ok, failed]}, reason: {type: string}}
      additionalProperties: true
    HistoryPoint:
      type: object
      properties:
        timestamp: {type: integer, description: Unix milliseconds}
        messages_ready: {type: integer}
        messages_unacknowledged: {type: integer}
        protocols: {additionalProperties: {$ref: '#/components/schemas/ProtocolPoint'}, type: object, nullable: true}
      required: [timestamp, messages_ready, messages_unacknowledged, protocols]
    Identity:
      type: object
      properties:
        name: {type: string}
        authenticator: {type: string}
        connections: {type: integer}
        sessions: {type: integer}
        queues: {type: integer}
        revoked: {type: boolean}
        revoked_at: {format: date-time, type: string}
      required: [name, authenticator, connections, sessions, queues, revoked]
    IdentityList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/Identity'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/Identity'}}}
    ImportProblem:
      type: object
      properties:
        kind: {type: string, description: '"queue", "shovel", "policy", ...'}
        vhost: {type: string}
        name: {type: string}
        reason: {type: string}
    ImportReport:
      type: object
      properties:
        objects: {additionalProperties: {type: integer}, type: object, nullable: true}
        problems: {items: {$ref: '#/components/schemas/ImportProblem'}, type: array, nullable: true}
    KafkaGroup:
      type: object
      properties:
        name: {type: string}
        vhost: {type: string}
        type: {type: string, description: classic or consumer}
        members: {type: integer}
        topics: {items: {type: string}, type: array, nullable: true}
        lag: {type: integer}
        incomplete: {type: boolean}
      required: [name, vhost, members, topics, lag]
    KafkaGroupDetails:
      type: object
      properties:
        name: {type: string}
        vhost: {type: string}
        type: {type: string, description: classic or consumer}
        members: {type: integer}
        topics: {items: {type: string}, type: array, nullable: true}
        lag: {type: integer}
        incomplete: {type: boolean}
        member_details: {items: {$ref: '#/components/schemas/KafkaMember'}, type: array, nullable: true}
        partitions: {items: {$ref: '#/components/schemas/Progress'}, type: array, nullable: true}
      required: [name, vhost, members, topics, lag, member_details, partitions]
    KafkaGroupList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/KafkaGroup'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/KafkaGroup'}}}
    KafkaMember:
      type: object
      properties:
        member_id: {type: string}
        client_id: {type: string}
        peer_host: {type: string}
        assignment:
          additionalProperties: {items: {type: integer}, type: array, nullable: true}
          type: object
          nullable: true
          description: partitions by topic
      required: [member_id, client_id, peer_host, assignment]
    Limits:
      type: object
      properties:
        vhost: {type: string}
        user: {type: string}
        value: {additionalProperties: {type: integer}, type: object, nullable: true}
      required: [value]
    LimitsList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/Limits'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/Limits'}}}
    Link:
      type: object
      properties:
        name: {type: string}
        role: {type: string, description: 'the client''s: sender or receiver'}
        address: {type: string, description: empty if each message has its own}
      required: [name, role, address]
    Listener:
      type: object
      properties:
        node: {type: string}
        protocol: {type: string}
        ip_address: {type: string}
        port: {type: integer}
        socket_opts:
          type: object
          properties: {}
      required: [node, protocol, ip_address, port, socket_opts]
    Load:
      type: object
      properties:
        queues: {type: integer}
        partitions: {type: integer}
        sessions: {type: integer}
        bytes: {type: integer}
        message_rate: {type: integer}
        byte_rate: {type: integer}
      required: [queues, partitions, sessions, bytes, message_rate, byte_rate]
    Log:
      type: object
      properties:
        name: {type: string}
        vhost: {type: string}
        id: {type: string}
        kind: {type: string, description: 'plain, filter or linked'}
        partitions: {type: integer}
        durable: {type: boolean}
        queue: {type: boolean, description: declared as a queue}
        auto: {type: boolean, description: deleted with its last consumer}
        groups: {type: integer}
        retention_ms: {type: integer}
        compacted: {type: boolean, description: cleanup.policy includes compact}
        placement: {type: string}
        migrating: {type: boolean, description: a read-only copy of a Kafka topic}
        names: {$ref: '#/components/schemas/NamesByProtocol'}
        receives_mqtt: {type: boolean}
        state: {type: string}
        leader: {type: string, description: empty while the state is down}
        node: {type: string, description: 'the leader, or the first member while there is none'}
        members: {items: {type: string}, type: array, nullable: true}
        online: {items: {type: string}, type: array, nullable: true}
        data_group: {type: integer, description: absent for a topic in a node's memory}
        open_transaction: {$ref: '#/components/schemas/OpenTransaction'}
        published: {type: integer, description: since the leader's node started}
        publish_rate: {type: number}
        messages: {type: integer, description: 'offsets in the log, including acknowledged messages'}
        disk_bytes: {type: integer}
        bucket_bytes: {type: integer}
        oldest_record_age_ms: {type: integer, description: 0 if the log is empty}
        partition_details: {items: {$ref: '#/components/schemas/Partition'}, type: array, nullable: true}
        group_details: {items: {$ref: '#/components/schemas/LogGroup'}, type: array, nullable: true}
        omitted_groups: {type: integer}
      required: [name, vhost, id, kind, partitions, durable, queue, auto, groups, retention_ms, compacted, names, receives_mqtt, state, leader, node, members, online, partition_details,
        group_details, omitted_groups]
    LogConsumer:
      type: object
      properties:
        protocol: {type: string}
        name: {type: string, description: client ID or consumer tag}
        peer_host: {type: string}
        connection_name: {type: string}
        user_provided_name: {type: string}
        user: {type: string}
        prefetch_count: {type: integer}
        messages_unacknowledged: {type: integer, description: unknown for consumers that only track offsets}
        standby: {type: boolean, description: another is the single active consumer}
        partitions: {items: {type: integer}, type: array, description: assigned by a Kafka consumer group}
      required: [protocol, name, peer_host]
    LogGroup:
      type: object
      properties:
        name: {type: string}
        kind: {type: string, description: 'queue, share, route, kafka, or replay for one stream consumer'}
        topic_kind: {type: string}
        lag: {type: integer, description: includes unacknowledged messages}
        messages_unacknowledged: {type: integer}
        members: {type: integer}
        partitions: {items: {$ref: '#/components/schemas/Progress'}, type: array, nullable: true}
        consumers: {items: {$ref: '#/components/schemas/LogConsumer'}, type: array, nullable: true}
      required: [name, kind, topic_kind, lag, messages_unacknowledged, members, partitions, consumers]
    LogLevel:
      type: object
      properties: {node: {type: string}, level: {type: string, description: '"unknown" if the node did not answer'}}
      required: [node, level]
    Loss:
      type: object
      properties:
        object: {type: string}
        cause: {type: string}
        vhost: {type: string}
        topic: {type: string}
        partition: {type: integer}
        first_offset: {type: integer}
        last_offset: {type: integer}
        messages: {type: integer}
      required: [object]
    MQTTRule:
      type: object
      properties:
        effect: {type: string}
        access: {type: string}
        filter: {type: string}
        except: {items: {type: string}, type: array}
        others: {type: boolean, description: denies every topic that no MQTT rule allows}
    MQTTSession:
      type: object
      properties:
        client_id: {type: string}
        vhost: {type: string}
        data_group: {type: integer}
        user: {type: string}
        connected: {type: boolean}
        connection_name: {type: string}
        durable: {type: boolean}
        expiry_seconds: {type: integer, description: -1 means never}
        expires_at: {type: integer, description: Unix milliseconds}
        subscriptions: {type: integer}
        messages_ready: {type: integer}
        messages_unacknowledged: {type: integer}
        incomplete: {type: boolean}
      required: [client_id, vhost, data_group, user, connected, durable, expiry_seconds, subscriptions, messages_ready, messages_unacknowledged]
    MQTTSessionPage:
      type: object
      properties:
        filtered_count: {type: integer}
        item_count: {type: integer}
        items: {items: {nullable: true}, type: array, nullable: true}
        page: {type: integer}
        page_count: {type: integer}
        page_size: {type: integer}
        total_count: {type: integer}
        cursor: {type: string}
        partial: {type: boolean}
        missing_data_groups: {items: {type: integer}, type: array}
      required: [filtered_count, item_count, items, page, page_count, page_size, total_count]
    MQTTSubscription:
      type: object
      properties:
        filter: {type: string}
        qos: {type: integer}
        storage: {type: string}
        topic: {type: string, description: the log of a shared subscription}
        topic_kind: {type: string}
        messages_ready: {type: integer}
        messages_unacknowledged: {type: integer}
      required: [filter, qos, storage, messages_ready, messages_unacknowledged]
    Mechanism:
      type: object
      properties: {name: {type: string}, description: {type: string}, enabled: {type: boolean}}
      required: [name, description, enabled]
    Memory:
      type: object
      properties:
        vhost: {type: string}
        total: {type: integer}
        kinds: {additionalProperties: {type: integer}, type: object, nullable: true}
      required: [vhost, total, kinds]
    MemoryList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/Memory'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/Memory'}}}
    Message:
      type: object
      properties:
        payload_bytes: {type: integer}
        redelivered: {type: boolean}
        exchange: {type: string}
        routing_key: {type: string}
        message_count: {type: integer}
        properties: {nullable: true}
        payload_encoding: {type: string}
        payload: {type: string}
      required: [payload_bytes, redelivered, exchange, routing_key, message_count, properties, payload_encoding, payload]
    MessageFilter:
      type: object
      properties:
        text: {type: string}
        ignore_case: {type: boolean}
        key: {type: string}
        trace: {type: string}
        headers: {items: {$ref: '#/components/schemas/FilterCondition'}, type: array}
        fields: {items: {$ref: '#/components/schemas/FilterCondition'}, type: array}
        since: {type: integer}
        until: {type: integer}
    MessageStats:
      type: object
      properties:
        publish: {type: integer}
        publish_details: {$ref: '#/components/schemas/Rate'}
        deliver: {type: integer}
        deliver_details: {$ref: '#/components/schemas/Rate'}
        deliver_get: {type: integer}
        deliver_get_details: {$ref: '#/components/schemas/Rate'}
        redeliver: {type: integer}
        redeliver_details: {$ref: '#/components/schemas/Rate'}
        ack: {type: integer}
        ack_details: {$ref: '#/components/schemas/Rate'}
      required: [publish, publish_details, deliver, deliver_details, deliver_get, deliver_get_details, redeliver, redeliver_details, ack, ack_details]
    MigrationReading:
      type: object
      nullable: true
      properties:
        ends:
          additionalProperties: {items: {type: integer}, type: array, nullable: true}
          type: object
        groups:
          additionalProperties: {type: object, properties: {kafka: {type: string}, here: {type: string}}}
          type: object
    MigrationReport:
      type: object
      properties:
        topics: {items: {$ref: '#/components/schemas/MigrationTopicReport'}, type: array, nullable: true}
        blocked: {type: string}
        obstacles: {items: {type: string}, type: array}
        groups: {items: {type: string}, type: array, description: whose offsets are copied}
        acls: {type: integer, description: how many are imported}
        new_acls: {items: {type: string}, type: array}
        not_copied: {items: {type: string}, type: array}
        reading: {$ref: '#/components/schemas/MigrationReading'}
        sides:
          type: array
          items:
            type: object
            properties: {name: {type: string}, kafka: {type: string}, here: {type: string}}
        notes: {items: {type: string}, type: array}
        advice:
          type: array
          items:
            type: object
            properties: {problem: {type: string}, commands: {items: {type: string}, type: array}}
      required: [topics, acls]
    MigrationRequest:
      type: object
      properties:
        uri: {type: string}
        topics: {items: {type: string}, type: array, nullable: true}
        user: {type: string}
        dry_run: {type: boolean}
        reading: {$ref: '#/components/schemas/MigrationReading'}
        keep_offsets: {items: {type: string}, type: array, nullable: true}
        take_offsets: {items: {type: string}, type: array, nullable: true}
        all_acls: {type: boolean}
    MigrationTopicReport:
      type: object
      properties:
        name: {type: string}
        state: {type: string}
        reason: {type: string, description: 'why it is refused or failed, or its offsets are unknown'}
        ends: {items: {type: integer}, type: array, nullable: true}
        copied: {items: {type: integer}, type: array}
        stable: {items: {type: integer}, type: array}
        left: {type: integer}
        obstacles: {items: {type: string}, type: array}
      required: [name, state, ends, left]
    NamesByProtocol:
      type: object
      properties:
        amqp: {type: string}
        mqtt: {type: string, description: the topic or filter}
        mqtt_subscription: {type: string, description: the filter that consumes the queue}
        kafka: {type: string}
    Node:
      type: object
      properties:
        name: {type: string}
        type: {type: string}
        running: {type: boolean}
        mem_alarm: {type: boolean}
        disk_free_alarm: {type: boolean}
        being_drained: {type: boolean}
        zone: {type: string}
        applications: {items: {$ref: '#/components/schemas/Application'}, type: array, nullable: true}
        partitions: {items: {type: string}, type: array, nullable: true}
        enabled_plugins: {items: {type: string}, type: array, nullable: true}
        cluster_links: {items: {type: string}, type: array, nullable: true}
        uptime: {type: integer, description: milliseconds}
        os_pid: {type: string}
        processors: {type: integer}
        proc_used: {type: integer}
        mem_used: {type: integer}
        mem_limit: {type: integer, description: the Go runtime's soft memory limit}
        disk_free: {type: integer, description: bytes}
        disk_free_limit: {type: integer, description: 'below this, publishes are blocked'}
        sockets_used: {type: integer}
        fd_used: {type: integer}
        fd_total: {type: integer}
        run_queue: {type: integer}
        rates_mode: {type: string}
        exchange_types: {items: {$ref: '#/components/schemas/ExchangeType'}, type: array, nullable: true}
        auth_mechanisms: {items: {$ref: '#/components/schemas/Mechanism'}, type: array, nullable: true}
        contexts: {items: {$ref: '#/components/schemas/Context'}, type: array, nullable: true}
      required: [name, type, running, mem_alarm, disk_free_alarm, being_drained, applications, partitions, enabled_plugins, cluster_links]
    NodeList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/Node'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/Node'}}}
    NodeMemory:
      type: object
      properties:
        memory:
          type: object
          properties:
            strategy: {type: string}
            total:
              type: object
              properties: {erlang: {type: integer}, rss: {type: integer}, allocated: {type: integer}}
              required: [erlang, rss, allocated]
          required: [strategy, total]
      required: [memory]
    NodeVersion:
      type: object
      properties:
        name: {type: string}
        version: {type: string}
        min_cluster_version: {type: integer}
        max_cluster_version: {type: integer}
      required: [name, version, min_cluster_version, max_cluster_version]
    ObjectTotals:
      type: object
      properties:
        channels: {type: integer}
        connections: {type: integer}
        consumers: {type: integer}
        exchanges: {type: integer}
        queues: {type: integer}
      required: [channels, connections, consumers, exchanges, queues]
    OpenTransaction:
      type: object
      properties:
        transactional_id: {type: string}
        age_ms: {type: integer}
        partition: {type: integer}
        first_offset: {type: integer}
        messages_waiting: {type: integer}
      required: [transactional_id, age_ms, partition, first_offset, messages_waiting]
    Overview:
      type: object
      properties:
        management_version: {type: string}
        rates_mode: {type: string}
        exchange_types: {items: {$ref: '#/components/schemas/ExchangeType'}, type: array, nullable: true}
        product_version: {type: string}
        product_name: {type: string}
        rabbitmq_version: {type: string}
        cluster_name: {type: string}
        disable_stats: {type: boolean}
        enable_queue_totals: {type: boolean}
        message_stats: {$ref: '#/components/schemas/TotalStats'}
        churn_rates: {$ref: '#/components/schemas/Churn'}
        queue_totals: {$ref: '#/components/schemas/Depth'}
        object_totals: {$ref: '#/components/schemas/ObjectTotals'}
        statistics_db_event_queue: {type: integer}
        node: {type: string}
        listeners: {items: {$ref: '#/components/schemas/Listener'}, type: array, nullable: true}
        contexts: {items: {$ref: '#/components/schemas/Context'}, type: array, nullable: true}
        uptime: {type: integer}
        missing_nodes: {items: {type: string}, type: array}
        missing_data_groups: {items: {type: integer}, type: array}
      required: [management_version, rates_mode, exchange_types, product_version, product_name, rabbitmq_version, cluster_name, disable_stats, enable_queue_totals, message_stats,
        churn_rates, queue_totals, object_totals, statistics_db_event_queue, node, listeners, contexts, uptime]
    Owned:
      type: object
      properties:
        vhost: {type: string}
        kind: {type: string, description: 'binding, exchange_log, route, shovel, policy or queue'}
        name: {type: string}
        user: {type: string}
        stops: {type: boolean}
        effect: {type: string}
      required: [vhost, kind, name, stops, effect]
    OwnedList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/Owned'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/Owned'}}}
    Page:
      type: object
      properties:
        page: {type: integer}
        page_size: {type: integer}
        page_count: {type: integer}
        item_count: {type: integer}
        filtered_count: {type: integer}
        total_count: {type: integer}
      additionalProperties: true
    Partition:
      type: object
      properties:
        partition: {type: integer}
        start_offset: {type: integer}
        end_offset: {type: integer}
        state: {type: string}
        leader: {type: string, description: empty while the state is down}
        node: {type: string, description: 'the leader, or the first member while there is none'}
        members: {items: {type: string}, type: array, nullable: true}
        online: {items: {type: string}, type: array, nullable: true}
        data_group: {type: integer, description: absent for a topic in a node's memory}
      required: [partition, start_offset, end_offset]
    Permission:
      type: object
      properties:
        user: {type: string}
        vhost: {type: string}
        configure: {type: string}
        write: {type: string}
        read: {type: string}
    PermissionList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/Permission'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/Permission'}}}
    Policy:
      type: object
      properties:
        vhost: {type: string}
        name: {type: string}
        pattern: {type: string}
        apply-to: {type: string}
        definition: {additionalProperties: true, type: object, nullable: true}
        priority: {type: integer}
      required: [name, pattern, apply-to, definition, priority]
    PolicyList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/Policy'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/Policy'}}}
    PolicySettings:
      type: object
      properties:
        pattern: {type: string, nullable: true}
        apply-to: {type: string}
        definition: {type: object, additionalProperties: true, nullable: true}
        priority: {type: integer}
    Problem:
      type: object
      properties:
        severity: {type: string}
        kind: {type: string}
        vhost: {type: string}
        node: {type: string}
        name: {type: string}
        message: {type: string}
        advice: {type: string}
        title: {type: string}
        object_type: {type: string}
        object: {type: string}
        since: {type: integer, description: Unix milliseconds}
      required: [severity, kind, title, since, message, advice]
    ProblemList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/Problem'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/Problem'}}}
    Progress:
      type: object
      properties:
        topic: {type: string}
        partition: {type: integer}
        start_offset: {type: integer}
        end_offset: {type: integer}
        committed_offset: {type: integer, description: all earlier offsets are acknowledged or committed}
        lag: {type: integer}
      required: [topic, partition, start_offset, end_offset, committed_offset, lag]
    ProtocolPoint:
      type: object
      properties: {publish_rate: {type: number}, deliver_rate: {type: number}, connections: {type: integer}}
      required: [publish_rate, deliver_rate, connections]
    PublishRequest:
      type: object
      properties:
        routing_key: {type: string, nullable: true}
        payload: {type: string, nullable: true}
        payload_encoding: {type: string, nullable: true}
        properties: {type: object, additionalProperties: true, nullable: true}
    Queue:
      type: object
      properties:
        full: {type: boolean, description: its length limit refuses publishes; absent otherwise}
        name: {type: string}
        vhost: {type: string}
        type: {type: string}
        durable: {type: boolean}
        auto_delete: {type: boolean}
        exclusive: {type: boolean}
        arguments: {additionalProperties: true, type: object, nullable: true}
        policy: {type: string, nullable: true}
        operator_policy: {type: string, nullable: true}
        effective_policy_definition: {additionalProperties: true, type: object, nullable: true}
        paused: {type: boolean}
        order_by: {type: string}
        delayed_retry: {$ref: '#/components/schemas/Retry'}
        length_limit_ignored: {type: boolean, description: 'a length limit with reject-publish does not apply, because the group is not the queue''s own'}
        placement: {type: string}
        names: {$ref: '#/components/schemas/NamesByProtocol'}
        receives_mqtt: {type: boolean}
        state: {type: string}
        leader: {type: string, description: empty while the state is down}
        node: {type: string, description: 'the leader, or the first member while there is none'}
        members: {items: {type: string}, type: array, nullable: true}
        online: {items: {type: string}, type: array, nullable: true}
        data_group: {type: integer, description: absent for a topic in a node's memory}
        open_transaction: {$ref: '#/components/schemas/OpenTransaction'}
        consumers: {type: integer}
        single_active_consumer_tag: {type: string, nullable: true}
        exclusive_consumer_tag: {type: string, nullable: true}
        delivery_limit: {nullable: true}
        messages: {type: integer}
        messages_details: {$ref: '#/components/schemas/Rate'}
        messages_ready: {type: integer}
        messages_ready_details: {$ref: '#/components/schemas/Rate'}
        messages_unacknowledged: {type: integer}
        messages_unacknowledged_details: {$ref: '#/components/schemas/Rate'}
        messages_delayed: {type: integer}
        message_stats: {$ref: '#/components/schemas/MessageStats'}
        message_bytes: {type: integer}
        message_bytes_ready: {type: integer}
        message_bytes_unacknowledged: {type: integer}
        message_bytes_ram: {type: integer}
        message_bytes_persistent: {type: integer}
        memory: {type: integer}
        head_message_timestamp: {type: integer, nullable: true, description: Unix seconds; null if the queue is empty}
        oldest_message_age_ms: {type: integer}
        disk_bytes: {type: integer}
        bucket_bytes: {type: integer}
        oldest_record_age_ms: {type: integer, description: 0 if the log is empty}
        consumer_utilisation: {type: number}
        consumer_capacity: {type: number, description: RabbitMQ's newer name for the same value}
        idle_since: {type: string}
      required: [name, vhost, type, durable, auto_delete, exclusive, arguments, policy, operator_policy, effective_policy_definition, paused, names, receives_mqtt, state, leader,
        node, members, online]
    QueueDeletion:
      type: object
      properties:
        topic: {type: string}
        deletes_topic: {type: boolean}
        bindings: {type: integer, description: those that are deleted}
        log_messages: {type: integer}
        messages: {type: integer, description: 'ready, delayed and unacknowledged'}
        consumers: {type: integer}
      required: [topic, deletes_topic, bindings, log_messages, messages, consumers]
    QueueDetails:
      type: object
      properties:
        name: {type: string}
        vhost: {type: string}
        type: {type: string}
        durable: {type: boolean}
        auto_delete: {type: boolean}
        exclusive: {type: boolean}
        arguments: {additionalProperties: true, type: object, nullable: true}
        policy: {type: string, nullable: true}
        operator_policy: {type: string, nullable: true}
        effective_policy_definition: {additionalProperties: true, type: object, nullable: true}
        paused: {type: boolean}
        order_by: {type: string}
        delayed_retry: {$ref: '#/components/schemas/Retry'}
        length_limit_ignored: {type: boolean, description: 'a length limit with reject-publish does not apply, because the group is not the queue''s own'}
        placement: {type: string}
        names: {$ref: '#/components/schemas/NamesByProtocol'}
        receives_mqtt: {type: boolean}
        state: {type: string}
        leader: {type: string, description: empty while the state is down}
        node: {type: string, description: 'the leader, or the first member while there is none'}
        members: {items: {type: string}, type: array, nullable: true}
        online: {items: {type: string}, type: array, nullable: true}
        data_group: {type: integer, description: absent for a topic in a node's memory}
        open_transaction: {$ref: '#/components/schemas/OpenTransaction'}
        consumers: {type: integer}
        single_active_consumer_tag: {type: string, nullable: true}
        exclusive_consumer_tag: {type: string, nullable: true}
        delivery_limit: {nullable: true}
        messages: {type: integer}
        messages_details: {$ref: '#/components/schemas/Rate'}
        messages_ready: {type: integer}
        messages_ready_details: {$ref: '#/components/schemas/Rate'}
        messages_unacknowledged: {type: integer}
        messages_unacknowledged_details: {$ref: '#/components/schemas/Rate'}
        messages_delayed: {type: integer}
        message_stats: {$ref: '#/components/schemas/MessageStats'}
        message_bytes: {type: integer}
        message_bytes_ready: {type: integer}
        message_bytes_unacknowledged: {type: integer}
        message_bytes_ram: {type: integer}
        message_bytes_persistent: {type: integer}
        memory: {type: integer}
        head_message_timestamp: {type: integer, nullable: true, description: Unix seconds; null if the queue is empty}
        oldest_message_age_ms: {type: integer}
        disk_bytes: {type: integer}
        bucket_bytes: {type: integer}
        oldest_record_age_ms: {type: integer, description: 0 if the log is empty}
        consumer_utilisation: {type: number}
        consumer_capacity: {type: number, description: RabbitMQ's newer name for the same value}
        idle_since: {type: string}
        owner_pid_details: {$ref: '#/components/schemas/ConnectionRef'}
        consumer_details: {items: {$ref: '#/components/schemas/Consumer'}, type: array, nullable: true}
        deliveries: {items: {type: object, properties: {}}, type: array, nullable: true}
        incoming: {items: {type: object, properties: {}}, type: array, nullable: true}
      required: [name, vhost, type, durable, auto_delete, exclusive, arguments, policy, operator_policy, effective_policy_definition, paused, names, receives_mqtt, state, leader,
        node, members, online, consumer_details, deliveries, incoming]
    QueueList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/Queue'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/Queue'}}}
    QueuePoint:
      type: object
      properties:
        timestamp: {type: integer, description: Unix milliseconds}
        messages_ready: {type: integer}
        messages_unacknowledged: {type: integer}
        publish_rate: {type: number}
        deliver_rate: {type: number}
        ack_rate: {type: number}
      required: [timestamp, messages_ready, messages_unacknowledged, publish_rate, deliver_rate, ack_rate]
    QueueSettings:
      type: object
      properties:
        durable: {type: boolean}
        auto_delete: {type: boolean}
        exclusive: {type: boolean}
        arguments: {type: object, additionalProperties: true, nullable: true}
    Quota:
      type: object
      properties:
        vhost: {type: string}
        user: {type: string}
        each_user: {type: boolean}
        name: {type: string}
        limit: {type: integer}
        usage: {type: integer, nullable: true}
      required: [name, limit, usage]
    QuotaList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/Quota'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/Quota'}}}
    Rate:
      type: object
      properties: {rate: {type: number}}
      required: [rate]
    Rebalance:
      type: object
      properties:
        paused: {type: boolean}
        active: {type: boolean}
        waiting: {type: string}
        held: {type: string}
        imbalance: {type: string}
        step: {$ref: '#/components/schemas/Step'}
        steps: {type: integer}
      required: [paused, active, steps]
    Removal:
      type: object
      properties:
        data_groups: {items: {type: integer}, type: array, nullable: true}
        lag: {type: integer}
        missing_bytes: {type: integer}
        blocked: {type: string}
      required: [data_groups, lag, missing_bytes]
    ResourceName:
      type: object
      properties: {name: {type: string}, vhost: {type: string}}
      required: [name, vhost]
    Retained:
      type: object
      properties:
        topic: {type: string}
        qos: {type: integer}
        timestamp: {type: integer, description: Unix milliseconds}
        expires_at: {type: integer, description: Unix milliseconds}
        payload_bytes: {type: integer, description: before truncation}
        payload_encoding: {type: string, description: '"string", or "base64" if it is not UTF-8'}
        truncated: {type: boolean}
        payload: {type: string}
      required: [topic, qos, payload_bytes, payload_encoding, truncated, payload]
    Retry:
      type: object
      properties:
        type: {type: string}
        min: {type: integer, description: milliseconds}
        max: {type: integer}
        multiplier: {type: integer}
      required: [type, min, max]
    RewindRequest:
      type: object
      properties: {to: {oneOf: [{type: string}, {type: integer}]}, kind: {type: string}, topic: {type: string}}
    Role:
      type: object
      properties:
        name: {type: string}
        description: {type: string}
        tags: {items: {type: string}, type: array, nullable: true}
        permissions: {items: {$ref: '#/components/schemas/RolePermission'}, type: array, nullable: true}
    RoleList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/Role'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/Role'}}}
    RolePermission:
      type: object
      properties:
        vhost: {type: string}
        configure: {type: string}
        write: {type: string}
        read: {type: string}
        topics: {items: {$ref: '#/components/schemas/TopicRule'}, type: array, nullable: true}
        mqtt: {items: {$ref: '#/components/schemas/MQTTRule'}, type: array}
        acls: {items: {$ref: '#/components/schemas/ACL'}, type: array}
    Route:
      type: object
      properties:
        name: {type: string}
        vhost: {type: string}
        topic: {type: string}
        exchange: {type: string}
        template: {type: string}
        qos: {type: integer, nullable: true}
        retain: {type: boolean}
        dead_letter: {type: string}
        user: {type: string}
        kept_permissions: {items: {$ref: '#/components/schemas/RolePermission'}, type: array}
        state: {type: string, description: 'running, blocked or down'}
        reason: {type: string, description: why it is blocked}
        outlives_user: {type: boolean}
        lag: {type: integer}
        routed: {type: integer, description: since the leader was elected}
        rejected: {type: integer}
        last_rejection: {type: string}
      required: [name, topic, template, qos, retain, user, state, outlives_user]
    RouteDestination:
      type: object
      properties:
        kind: {type: string, description: 'queue, topic, share or exchange_log'}
        name: {type: string}
        via: {type: string}
        withheld: {type: boolean, description: the user of the exchange log may not read the message}
      required: [kind, name, via]
    RouteList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/Route'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/Route'}}}
    RouteSkip:
      type: object
      properties: {name: {type: string}, reason: {type: string}, advice: {type: string}, decision: {type: string}}
      required: [name, reason, advice]
    RouteStep:
      type: object
      properties:
        source: {type: string}
        destination: {type: string}
        destination_type: {type: string}
        routing_key: {type: string}
        arguments: {additionalProperties: true, type: object, nullable: true}
        alternate: {type: boolean}
      required: [source, destination, destination_type, routing_key, arguments]
    RouteSubscriber:
      type: object
      properties:
        client_id: {type: string}
        user: {type: string}
        filter: {type: string}
        qos: {type: integer}
        storage: {type: string, description: session or memory}
        connected: {type: boolean}
      required: [client_id, user, filter, qos, storage, connected]
    RouteTest:
      type: object
      properties:
        steps: {items: {$ref: '#/components/schemas/RouteStep'}, type: array, nullable: true}
        destinations: {items: {$ref: '#/components/schemas/RouteDestination'}, type: array, nullable: true}
        subscriptions: {items: {$ref: '#/components/schemas/RouteSubscriber'}, type: array, nullable: true}
        skipped: {items: {$ref: '#/components/schemas/RouteSkip'}, type: array, nullable: true}
        refused: {type: string}
        incomplete: {type: boolean}
      required: [steps, destinations, subscriptions, skipped, incomplete]
    RuleCheck:
      type: object
      properties:
        access: {type: string}
        allowed: {type: boolean}
        reason: {type: string}
        rule: {$ref: '#/components/schemas/MQTTRule'}
        acl: {$ref: '#/components/schemas/ACL'}
        role: {type: string}
      required: [access, allowed, reason]
    RuleSet:
      type: object
      properties:
        user: {type: string}
        vhost: {type: string}
        mqtt: {items: {$ref: '#/components/schemas/MQTTRule'}, type: array, nullable: true}
        acls: {items: {$ref: '#/components/schemas/ACL'}, type: array, nullable: true}
    RuleSetList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/RuleSet'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/RuleSet'}}}
    SettledRecords:
      type: object
      properties:
        records: {type: integer, description: counted as offsets}
        unread_by:
          items: {$ref: '#/components/schemas/BehindReader'}
          type: array
          nullable: true
          description: those that lose records if these are deleted
      required: [records, unread_by]
    Shovel:
      type: object
      properties:
        name: {type: string}
        vhost: {type: string}
        type: {type: string, description: 'dynamic, move, redrive or migration'}
        user: {type: string}
        outlives_user: {type: boolean}
        node: {type: string}
        filter: {$ref: '#/components/schemas/MessageFilter'}
        remote: {type: boolean}
        src_protocol: {type: string}
        src_uri: {type: string}
        src_queue: {type: string}
        src_exchange: {type: string}
        src_exchange_key: {type: string}
        src_topic: {type: string}
        dest_protocol: {type: string}
        dest_uri: {type: string}
        dest_queue: {type: string}
        dest_exchange: {type: string}
        dest_exchange_key: {type: string}
        dest_topic: {type: string}
        state: {type: string}
        reason: {type: string}
        last_error: {type: string}
        warning: {type: string}
        forwarded: {type: integer}
        refused: {type: integer}
        looped: {type: integer}
        lag: {type: integer, nullable: true}
        timestamp: {type: string}
        unroutable: {type: integer}
        dead_lettered: {type: integer}
        filtered: {type: integer, description: copies that did not match the filter}
        expired: {type: integer, description: messages whose MQTT expiry passed while the shovel held them}
        dead_letter_queue: {type: string, description: it exists once it has had a message}
        dead_letter_vhost: {type: string}
      required: [name, vhost, type, user, outlives_user, remote, src_protocol, src_uri, dest_protocol, dest_uri, state, forwarded, refused, looped, lag, timestamp, unroutable,
        dead_lettered, filtered, expired]
    ShovelList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/Shovel'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/Shovel'}}}
    ShovelParameter:
      type: object
      properties:
        vhost: {type: string}
        component: {type: string}
        name: {type: string}
        value: {nullable: true}
        user: {type: string}
        stopped: {type: boolean}
        kept_permissions: {items: {$ref: '#/components/schemas/RolePermission'}, type: array}
    ShovelParameterList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/ShovelParameter'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/ShovelParameter'}}}
    SkippedPlace:
      type: object
      properties:
        kind: {type: string}
        name: {type: string}
        topic_kind: {type: string}
        reason: {type: string}
      required: [kind, name, reason]
    Step:
      type: object
      properties:
        kind: {type: string}
        data_group: {type: integer}
        new_data_group: {type: integer}
        from: {type: string}
        to: {type: string}
        leader: {type: string}
        load: {$ref: '#/components/schemas/Load'}
      required: [kind, data_group, load]
    TierReplica:
      type: object
      properties:
        data_group: {type: integer}
        remote_segments: {type: integer}
        remote_bytes: {type: integer}
        local_bytes: {type: integer}
        local_only_bytes: {type: integer}
        damaged_objects: {items: {type: string}, type: array, nullable: true}
      required: [data_group, remote_segments, remote_bytes, local_bytes, local_only_bytes, damaged_objects]
    TieredStorage:
      type: object
      properties:
        node: {type: string}
        enabled: {type: boolean}
        outage: {type: string, description: why the object store cannot be used}
        local_retention_ms: {type: integer}
        cache_bytes: {type: integer}
        replicas: {items: {$ref: '#/components/schemas/TierReplica'}, type: array, nullable: true}
        lost: {items: {$ref: '#/components/schemas/Loss'}, type: array, nullable: true}
      required: [node, enabled, local_retention_ms, cache_bytes, replicas, lost]
    Topic:
      type: object
      properties:
        name: {type: string}
        vhost: {type: string}
        id: {type: string}
        kind: {type: string, description: 'plain, filter or linked'}
        partitions: {type: integer}
        durable: {type: boolean}
        queue: {type: boolean, description: declared as a queue}
        auto: {type: boolean, description: deleted with its last consumer}
        groups: {type: integer}
        retention_ms: {type: integer}
        compacted: {type: boolean, description: cleanup.policy includes compact}
        placement: {type: string}
        migrating: {type: boolean, description: a read-only copy of a Kafka topic}
        names: {$ref: '#/components/schemas/NamesByProtocol'}
        receives_mqtt: {type: boolean}
        state: {type: string}
        leader: {type: string, description: empty while the state is down}
        node: {type: string, description: 'the leader, or the first member while there is none'}
        members: {items: {type: string}, type: array, nullable: true}
        online: {items: {type: string}, type: array, nullable: true}
        data_group: {type: integer, description: absent for a topic in a node's memory}
        open_transaction: {$ref: '#/components/schemas/OpenTransaction'}
        published: {type: integer, description: since the leader's node started}
        publish_rate: {type: number}
        messages: {type: integer, description: 'offsets in the log, including acknowledged messages'}
        disk_bytes: {type: integer}
        bucket_bytes: {type: integer}
        oldest_record_age_ms: {type: integer, description: 0 if the log is empty}
      required: [name, vhost, id, kind, partitions, durable, queue, auto, groups, retention_ms, compacted, names, receives_mqtt, state, leader, node, members, online]
    TopicActivity:
      type: object
      properties:
        topic: {type: string}
        messages: {type: integer}
        payload: {type: string}
        payload_bytes: {type: integer, description: before truncation}
        payload_encoding: {type: string, description: '"string", or "base64" if it is not UTF-8'}
        truncated: {type: boolean}
      required: [topic, messages, payload, payload_bytes, payload_encoding, truncated]
    TopicActivityLine:
      type: object
      properties:
        interval_ms: {type: integer}
        topics: {items: {$ref: '#/components/schemas/TopicActivity'}, type: array, nullable: true}
        omitted: {type: integer, description: messages}
      required: [interval_ms, topics, omitted]
    TopicList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/Topic'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/Topic'}}}
    TopicPermission:
      type: object
      properties:
        user: {type: string}
        vhost: {type: string}
        exchange: {type: string}
        write: {type: string}
        read: {type: string}
    TopicPermissionList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/TopicPermission'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/TopicPermission'}}}
    TopicRule:
      type: object
      properties: {exchange: {type: string}, write: {type: string}, read: {type: string}}
    TopicSetting:
      type: object
      properties:
        name: {type: string}
        value: {type: string}
        default: {type: string}
        explicit: {type: boolean}
      required: [name, value, default, explicit]
    TotalStats:
      type: object
      properties:
        publish: {type: integer}
        publish_details: {$ref: '#/components/schemas/Rate'}
        deliver: {type: integer}
        deliver_details: {$ref: '#/components/schemas/Rate'}
        deliver_get: {type: integer}
        deliver_get_details: {$ref: '#/components/schemas/Rate'}
        redeliver: {type: integer}
        redeliver_details: {$ref: '#/components/schemas/Rate'}
        ack: {type: integer}
        ack_details: {$ref: '#/components/schemas/Rate'}
        confirm: {type: integer}
        confirm_details: {$ref: '#/components/schemas/Rate'}
        return_unroutable: {type: integer}
        return_unroutable_details: {$ref: '#/components/schemas/Rate'}
        drop_unroutable: {type: integer}
        drop_unroutable_details: {$ref: '#/components/schemas/Rate'}
      required: [publish, publish_details, deliver, deliver_details, deliver_get, deliver_get_details, redeliver, redeliver_details, ack, ack_details, confirm, confirm_details,
        return_unroutable, return_unroutable_details, drop_unroutable, drop_unroutable_details]
    TracedPacket:
      type: object
      properties:
        time: {format: date-time, type: string}
        node: {type: string}
        protocol: {type: string}
        vhost: {type: string}
        user: {type: string}
        client_id: {type: string}
        peer: {type: string}
        direction: {type: string}
        packet: {type: string}
        bytes: {type: integer}
        fields: {type: string}
        content: {type: string}
        content_hidden: {type: boolean, description: the user may not read it}
      required: [time, node, protocol, vhost, user, client_id, peer, direction, packet, bytes, fields]
    Transaction:
      type: object
      properties:
        transactional_id: {type: string}
        vhost: {type: string}
        user: {type: string}
        state: {type: string}
        producer_id: {type: integer}
        producer_epoch: {type: integer}
        timeout_ms: {type: integer}
        started_at: {type: integer, description: Unix milliseconds}
        age_ms: {type: integer}
        topics: {items: {type: string}, type: array, nullable: true}
        partitions:
          additionalProperties: {items: {type: integer}, type: array, nullable: true}
          type: object
          nullable: true
        groups: {items: {type: string}, type: array, nullable: true}
      required: [transactional_id, vhost, user, state, producer_id, producer_epoch, timeout_ms, age_ms, topics, partitions, groups]
    TransactionList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/Transaction'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/Transaction'}}}
    User:
      type: object
      properties:
        name: {type: string}
        password_hash: {type: string}
        hashing_algorithm: {type: string}
        tags: {items: {type: string}, type: array, nullable: true}
        limits: {additionalProperties: {type: integer}, type: object, nullable: true}
        roles: {items: {type: string}, type: array}
        scram_keys: {items: {type: string}, type: array}
        scram_checksum: {type: string}
      required: [name, password_hash, tags, limits]
    UserList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/User'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/User'}}}
    UserSettings:
      type: object
      properties:
        password: {type: string, nullable: true}
        password_hash: {type: string, nullable: true}
        hashing_algorithm: {type: string}
        tags: {oneOf: [{type: array, items: {type: string}}, {type: string}]}
        roles: {items: {type: string}, type: array, nullable: true}
        keep_password: {type: boolean}
        scram_keys: {items: {type: string}, type: array}
        scram_checksum: {type: string}
    VHost:
      type: object
      properties:
        name: {type: string}
        description: {type: string}
        tags: {items: {type: string}, type: array, nullable: true}
        default_queue_type: {type: string}
        metadata: {$ref: '#/components/schemas/VHostMetadata'}
        tracing: {type: boolean}
        messages_delayed: {type: integer}
        cluster_state: {additionalProperties: {type: string}, type: object, nullable: true}
        incomplete: {type: boolean, description: the counts lack queues that are down}
        messages: {type: integer}
        messages_details: {$ref: '#/components/schemas/Rate'}
        messages_ready: {type: integer}
        messages_ready_details: {$ref: '#/components/schemas/Rate'}
        messages_unacknowledged: {type: integer}
        messages_unacknowledged_details: {$ref: '#/components/schemas/Rate'}
        message_stats: {$ref: '#/components/schemas/MessageStats'}
      required: [name, description, tags, default_queue_type, metadata, tracing, messages_delayed, cluster_state, messages, messages_details, messages_ready, messages_ready_details,
        messages_unacknowledged, messages_unacknowledged_details, message_stats]
    VHostList:
      oneOf:
        - {type: array, items: {$ref: '#/components/schemas/VHost'}}
        - allOf:
            - {$ref: '#/components/schemas/Page'}
            - type: object
              properties: {items: {type: array, items: {$ref: '#/components/schemas/VHost'}}}
    VHostMetadata:
      type: object
      properties:
        description: {type: string}
        tags: {items: {type: string}, type: array, nullable: true}
        default_queue_type: {type: string}
      required: [description, tags, default_queue_type]
    VHostSettings:
      type: object
      properties:
        description: {type: string}
        tags: {oneOf: [{type: array, items: {type: string}}, {type: string}]}
        tracing: {type: boolean}
        default_queue_type: {type: string}
