# A three-node cluster on one machine, with ports published on loopback:
#
#   TRIVIUM_ADMIN_PASSWORD=secret docker compose -f cmd/trivium/deploy/docker/compose.yaml up --build --wait
#
# Kafka clients in other containers use node1:9092, and those on the host localhost:9092.
# compose.stomp.yaml adds STOMP.
name: trivium

x-node: &node
  image: trivium
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 20s
  healthcheck:
    test: [CMD, /usr/bin/trivium, health]
    interval: 5s
    timeout: 10s
    start_period: 5m
  depends_on:
    certs3: {condition: service_completed_successfully}

x-environment: &environment
  TRIVIUM_ADMIN_USER: admin
  TRIVIUM_ADMIN_PASSWORD: ${TRIVIUM_ADMIN_PASSWORD:?choose a password for the admin user}
  TRIVIUM_CLUSTER_LISTEN: 0.0.0.0:7420
  TRIVIUM_CLUSTER_JOIN: node1:7420,node2:7420,node3:7420
  TRIVIUM_CLUSTER_CA: /etc/trivium/certs/ca.pem
  TRIVIUM_KAFKA_EXTERNAL_LISTEN: 0.0.0.0:19092

services:
  # Each of these writes one node's certificate to that node's volume. Only they mount the CA key.
  # They run in turn, because the first creates the CA.
  certs1:
    image: trivium
    build:
      context: ../../../..
      dockerfile: cmd/trivium/deploy/docker/Dockerfile
    healthcheck: {disable: true}
    command: [cluster, certs, --ca-dir, /var/lib/trivium, --out, /etc/trivium/certs, --keep, "1"]
    volumes: ["ca:/var/lib/trivium", "certs1:/etc/trivium/certs"]

  certs2:
    image: trivium
    pull_policy: never
    depends_on:
      certs1: {condition: service_completed_successfully}
    healthcheck: {disable: true}
    command: [cluster, certs, --ca-dir, /var/lib/trivium, --out, /etc/trivium/certs, --keep, "2"]
    volumes: ["ca:/var/lib/trivium", "certs2:/etc/trivium/certs"]

  certs3:
    image: trivium
    pull_policy: never
    depends_on:
      certs2: {condition: service_completed_successfully}
    healthcheck: {disable: true}
    command: [cluster, certs, --ca-dir, /var/lib/trivium, --out, /etc/trivium/certs, --keep, "3"]
    volumes: ["ca:/var/lib/trivium", "certs3:/etc/trivium/certs"]

  node1:
    <<: *node
    environment:
      <<: *environment
      TRIVIUM_NODE_ID: "1"
      TRIVIUM_CLUSTER_ADVERTISE: node1:7420
      TRIVIUM_CLUSTER_CERT: /etc/trivium/certs/1.pem
      TRIVIUM_CLUSTER_KEY: /etc/trivium/certs/1-key.pem
      TRIVIUM_KAFKA_EXTERNAL_ADVERTISE: localhost:9092
    ports: ["127.0.0.1:5672:5672", "127.0.0.1:1883:1883", "127.0.0.1:9092:19092", "127.0.0.1:15672:15672"]
    volumes: ["data1:/var/lib/trivium", "certs1:/etc/trivium/certs:ro"]

  node2:
    <<: *node
    environment:
      <<: *environment
      TRIVIUM_NODE_ID: "2"
      TRIVIUM_CLUSTER_ADVERTISE: node2:7420
      TRIVIUM_CLUSTER_CERT: /etc/trivium/certs/2.pem
      TRIVIUM_CLUSTER_KEY: /etc/trivium/certs/2-key.pem
      TRIVIUM_KAFKA_EXTERNAL_ADVERTISE: localhost:9093
    ports: ["127.0.0.1:5673:5672", "127.0.0.1:1884:1883", "127.0.0.1:9093:19092", "127.0.0.1:15673:15672"]
    volumes: ["data2:/var/lib/trivium", "certs2:/etc/trivium/certs:ro"]

  node3:
    <<: *node
    environment:
      <<: *environment
      TRIVIUM_NODE_ID: "3"
      TRIVIUM_CLUSTER_ADVERTISE: node3:7420
      TRIVIUM_CLUSTER_CERT: /etc/trivium/certs/3.pem
      TRIVIUM_CLUSTER_KEY: /etc/trivium/certs/3-key.pem
      TRIVIUM_KAFKA_EXTERNAL_ADVERTISE: localhost:9094
    ports: ["127.0.0.1:5674:5672", "127.0.0.1:1885:1883", "127.0.0.1:9094:19092", "127.0.0.1:15674:15672"]
    volumes: ["data3:/var/lib/trivium", "certs3:/etc/trivium/certs:ro"]

volumes:
  ca:
  certs1:
  certs2:
  certs3:
  data1:
  data2:
  data3:
