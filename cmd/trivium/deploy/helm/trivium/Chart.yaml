apiVersion: v2
name: trivium
description: A message broker in which AMQP, MQTT and Kafka share one log
type: application
version: 0.1.0
appVersion: 0.1.0
# Node IDs come from the pod-index label, and ordinals start at 1.
kubeVersion: ">=1.28.0-0"
