# Adds STOMP to the cluster of compose.yaml. In this directory:
#
#   TRIVIUM_ADMIN_PASSWORD=secret docker compose -f compose.yaml -f compose.stomp.yaml up --build --wait
#
# Web pages on localhost may connect over WebSocket. Add TRIVIUM_STOMP_WS_ORIGINS below for those on other hosts.
x-stomp: &stomp
  TRIVIUM_STOMP_LISTEN: 0.0.0.0:61613
  TRIVIUM_STOMP_WS_LISTEN: 0.0.0.0:15674

# The host's port 15674 belongs to the console of node3, so WebSocket is at 15684 to 15686.
services:
  node1:
    environment: *stomp
    ports: ["127.0.0.1:61613:61613", "127.0.0.1:15684:15674"]
  node2:
    environment: *stomp
    ports: ["127.0.0.1:61614:61613", "127.0.0.1:15685:15674"]
  node3:
    environment: *stomp
    ports: ["127.0.0.1:61615:61613", "127.0.0.1:15686:15674"]
