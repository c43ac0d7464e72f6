# `trivium config show` lists all settings; `trivium config check` validates them.
node:
  data: /var/lib/trivium

# By default the broker listens on loopback only. `trivium config init` writes a replacement for
# this file with TLS, for one node or a cluster. To accept remote clients without TLS, set an
# administrator in /etc/trivium/environment and uncomment these lines.
#
# amqp:
#   listen: 0.0.0.0:5672
# mqtt:
#   listen: 0.0.0.0:1883
# kafka:
#   listen: 0.0.0.0:9092
# http:
#   listen: 0.0.0.0:15672

# STOMP is off by default. List the web pages that may connect over WebSocket in ws_origins.
#
# stomp:
#   listen: 0.0.0.0:61613
#   ws_listen: 0.0.0.0:15674
#   ws_origins: [https://app.example.com]
