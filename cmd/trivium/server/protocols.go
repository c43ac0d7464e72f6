package server

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/cmd/trivium/config"
	"github.com/trivium-mq/trivium/protocols/amqp"
	"github.com/trivium-mq/trivium/protocols/kafka"
	"github.com/trivium-mq/trivium/protocols/mqtt"
)

// openServers creates the protocol servers.
func (n *process) openServers() (err error) {
	logger := func(protocol string) zerolog.Logger { return n.log.With().Str("listener", protocol).Logger() }
	if n.kafka, err = n.openKafka(logger("kafka")); err != nil {
		return err
	}
	n.servers = map[string]protocolServer{"amqp": n.openAMQP(logger("amqp")), "mqtt": n.openMQTT(logger("mqtt")), "kafka": n.kafka}
	return nil
}

func (n *process) bufferLimit(ceiling int) int {
	return config.BufferLimit(int64(n.memory.Limit), ceiling)
}

func (n *process) openAMQP(log zerolog.Logger) protocolServer {
	c := n.config
	return amqp.NewServer(amqp.Config{
		Broker: n.broker, Logger: log, Version: Version, HandshakeTimeout: c.Connections.HandshakeTimeout,
		Heartbeat: c.AMQP.Heartbeat, FrameMax: int(c.AMQP.FrameMax), ChannelMax: c.AMQP.ChannelMax, Product: c.AMQP.Product,
		OutTotal: n.bufferLimit(256 << 20), InTotal: n.bufferLimit(512 << 20), BlockedBuffer: int(c.AMQP.BlockedBuffer),
	})
}

func (n *process) openMQTT(log zerolog.Logger) protocolServer {
	c := n.config
	return mqtt.NewServer(mqtt.Config{Broker: n.broker, Logger: log, CertificateFirst: c.MQTT.CertificateFirst, ClientIDs: mqtt.ClientIDRule(c.MQTT.ClientID), CloseOnDenial: c.MQTT.CloseOnDenial, AllowDuplicates: c.MQTT.AllowDuplicateMessages, Limits: mqtt.Limits{
		ConnectTimeout: c.Connections.HandshakeTimeout, MaximumPacketSize: int(c.MQTT.MaxPacket), ReceiveMaximum: c.MQTT.ReceiveMaximum,
		KeepAlive: uint16(c.MQTT.MaxKeepAlive / time.Second), OutTotal: n.bufferLimit(256 << 20), InTotal: n.bufferLimit(256 << 20),
		SubscriberBuffer: int(c.MQTT.SubscriberBuffer), TopicAliases: cmp.Or(c.MQTT.TopicAliases, -1),
		InFlight: c.MQTT.MaxInFlight, InFlight311: c.MQTT.MaxInFlightV3,
		ConnectSize: int(c.MQTT.MaxConnectPacket), ClientID: int(c.MQTT.MaxClientID), Filters: c.MQTT.MaxSubscriptions,
		UserProperties: c.MQTT.MaxUserProperties, WriteTimeout: c.MQTT.WriteTimeout,
	}})
}

func (n *process) openKafka(log zerolog.Logger) (*kafka.Server, error) {
	c := n.config
	return kafka.NewServer(n.broker, kafka.Config{
		NodeID: int32(c.Node.ID), Rack: c.Node.Zone, Node: n.broker.Node.ID(), ClusterID: n.broker.Node.ClusterID(), Log: log, MaxBatchBytes: int(c.Kafka.MaxBatch),
		LoginTimeout: c.Connections.HandshakeTimeout, Advertise: c.Kafka.Advertise, AdvertiseTLS: c.Kafka.TLSAdvertise, AdvertiseExternal: c.Kafka.ExternalAdvertise,
		Brokers: n.brokers, Leader: n.broker.Node.Leader, Replicas: n.replicasOf, Settings: c.Settings(),
		OAuthBearer:   len(n.issuers) > 0,
		Revision:      func() uint64 { return n.broker.View.State().Revision() },
		RequestMemory: int64(n.bufferLimit(256 << 20)), FetchMemory: int64(n.bufferLimit(256 << 20)),
	})
}

// replicasOf returns the Raft IDs of a data group's replicas.
func (n *process) replicasOf(group uint32) []string {
	if g, ok := n.broker.View.State().DataGroup(group); ok {
		return g.Replicas
	}
	return nil
}

// amqpCloseWait is how long a stopping node waits for its AMQP clients. An idle client may take
// seconds to answer connection.close, and nothing depends on the answer.
const amqpCloseWait = 300 * time.Millisecond

// shutdownServers disconnects all clients, forcibly once ctx is done. It returns as soon as the
// broker may close. The returned function waits for the remaining clients.
func (n *process) shutdownServers(ctx context.Context) (wait func()) {
	var shutdowns sync.WaitGroup
	shutdown := func(s protocolServer) <-chan struct{} {
		done := make(chan struct{})
		shutdowns.Go(func() {
			defer close(done)
			_ = s.Shutdown(ctx) // slow clients are disconnected, which is not an error
		})
		return done
	}
	amqp := shutdown(n.servers["amqp"])
	mqtt := shutdown(n.servers["mqtt"])
	kafka := shutdown(n.servers["kafka"])
	http := shutdown(n.http)
	closing := ctx
	if !n.broker.Node.Alone() {
		var cancel context.CancelFunc
		closing, cancel = context.WithTimeout(ctx, amqpCloseWait)
		defer cancel()
	}
	select {
	case <-amqp:
	case <-closing.Done():
	}
	if !n.broker.Controller.Available() { // wills and requests would wait for a quorum
		return shutdowns.Wait
	}
	for _, done := range []<-chan struct{}{mqtt, kafka, http} {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	return shutdowns.Wait
}

// accept serves the connections of a listener until it is closed.
func (n *process) accept(f *boundListener) error {
	if f.Protocol == "http" {
		return n.http.Serve(f.l)
	}
	if f.Name == config.KafkaExternal {
		return n.kafka.ServeExternal(f.l)
	}
	return n.servers[f.Protocol].Serve(f.l)
}
