# The image's default configuration. To replace it, mount a file at /etc/trivium/trivium.yaml.
amqp:
  listen: 0.0.0.0:5672
mqtt:
  listen: 0.0.0.0:1883
kafka:
  listen: 0.0.0.0:9092
http:
  listen: 0.0.0.0:15672
# STOMP is off. To turn it on, set variables such as TRIVIUM_STOMP_LISTEN=0.0.0.0:61613,
# TRIVIUM_STOMP_WS_LISTEN=0.0.0.0:15674 and TRIVIUM_STOMP_WS_ORIGINS=https://app.example.com, and publish those ports.
