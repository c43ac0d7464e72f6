name: Bug report
description: The broker loses, repeats or refuses something that it should not, or differs from its documentation.
labels: [bug]
body:
  - type: textarea
    id: behaviour
    attributes:
      label: What happened, and what did you expect?
      description: If RabbitMQ, Mosquitto or Kafka behaves differently, say how.
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: Steps to reproduce
      description: Commands or a short program, with the client library and its version.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Version
      description: The output of `trivium version`, the platform, and the number of nodes.
    validations:
      required: true
  - type: textarea
    id: bundle
    attributes:
      label: Debug bundle
      description: >-
        Attach the file that `trivium debug bundle` writes, if possible while the problem lasts. It has no passwords, keys or message content,
        but it names users, queues and addresses, and this issue is public. If you cannot share it, paste the output of `trivium status`
        and the node's log.
