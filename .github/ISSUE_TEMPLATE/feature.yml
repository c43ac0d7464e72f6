name: Feature request
description: Something that you need is missing. See docs/reference/limits.md for what is known.
labels: [enhancement]
body:
  - type: textarea
    id: goal
    attributes:
      label: What do you want to do?
      description: Describe the task, and how you do it today.
    validations:
      required: true
  - type: textarea
    id: peers
    attributes:
      label: How do RabbitMQ, Mosquitto or Kafka do it?
