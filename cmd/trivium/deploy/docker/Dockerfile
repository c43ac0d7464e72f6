# Build from the repository root:
#
#   docker build -f cmd/trivium/deploy/docker/Dockerfile -t trivium .
FROM --platform=$BUILDPLATFORM golang:1.26 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG TARGETOS TARGETARCH VERSION=dev
RUN CGO_ENABLED=0 GOOS=$TARGETOS GOARCH=$TARGETARCH go build -trimpath -buildvcs=false \
      -ldflags "-s -w -X github.com/trivium-mq/trivium/cmd/trivium/server.Version=$VERSION" \
      -o /out/trivium ./cmd/trivium \
 && mkdir /out/empty

FROM scratch
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /out/trivium /usr/bin/trivium
COPY LICENSE /usr/share/doc/trivium/copyright
COPY protocols/admin/console/static/lib/LICENSES.txt /usr/share/doc/trivium/LICENSES-console.txt
# New volumes inherit the owner of these directories.
COPY --from=build --chown=65532:65532 /out/empty /var/lib/trivium
COPY --from=build --chown=65532:65532 /out/empty /etc/trivium/certs
USER 65532:65532
ENV TRIVIUM_NODE_DATA=/var/lib/trivium \
    TRIVIUM_AMQP_LISTEN=0.0.0.0:5672 \
    TRIVIUM_MQTT_LISTEN=0.0.0.0:1883 \
    TRIVIUM_KAFKA_LISTEN=0.0.0.0:9092 \
    TRIVIUM_HTTP_LISTEN=0.0.0.0:15672
VOLUME /var/lib/trivium
EXPOSE 1883 5672 9092 15672
ENTRYPOINT ["/usr/bin/trivium"]
CMD ["serve"]
