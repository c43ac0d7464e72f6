package server

import (
	"context"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/protocols/amqp"
	"github.com/trivium-mq/trivium/protocols/kafka"
	"github.com/trivium-mq/trivium/protocols/mqtt"
)

// openLasting makes those servers, by protocol.
func (n *process) openLasting() error {
	logger := func(protocol string) zerolog.Logger { return n.log.With().Str("listener", protocol).Logger() }
	log, err := n.openKafka(logger("kafka"))
	if err != nil {
		return err
	}
	n.lasting = map[string]frontEnd{"amqp": n.openAMQP(logger("amqp")), "mqtt": n.openMQTT(logger("mqtt")), "kafka": log}
	return nil
}

func (n *process) openAMQP(log zerolog.Logger) frontEnd {
	c := n.config
	return amqp.NewServer(amqp.Config{
		Edge: n.door.Edge, Logger: log, Version: Version, HandshakeTimeout: c.Connections.HandshakeTimeout,
		Heartbeat: c.AMQP.Heartbeat, FrameMax: int(c.AMQP.FrameMax), ChannelMax: c.AMQP.ChannelMax,
		OutTotal: int(n.memory.AMQPOut), InTotal: int(n.memory.AMQPIn), BlockedBuffer: int(c.AMQP.BlockedBuffer),
	})
}

func (n *process) openMQTT(log zerolog.Logger) frontEnd {
	c := n.config
	return mqtt.NewServer(mqtt.Config{Edge: n.door.Edge, Logger: log, CertificateFirst: c.MQTT.CertificateFirst, Limits: mqtt.Limits{
		ConnectTimeout: c.Connections.HandshakeTimeout, MaximumPacketSize: int(c.MQTT.MaxPacket), ReceiveMaximum: c.MQTT.ReceiveMaximum,
		KeepAlive: uint16(c.MQTT.MaxKeepAlive / time.Second), OutTotal: int(n.memory.MQTTOut), InTotal: int(n.memory.MQTTIn),
		SubscriberBuffer: int(c.MQTT.SubscriberBuffer),
	}})
}

func (n *process) openKafka(log zerolog.Logger) (frontEnd, error) {
	c := n.config
	return kafka.NewServer(n.door.Edge, kafka.Config{
		NodeID: int32(c.Node.ID), Node: n.replicas.ID(), ClusterID: n.replicas.ClusterID(), Log: log, MaxBatchBytes: int(c.Kafka.MaxBatch),
		LoginTimeout: c.Connections.HandshakeTimeout, Advertise: c.Kafka.Advertise, AdvertiseTLS: c.Kafka.TLSAdvertise,
		Brokers: n.brokers, Leader: n.servingID, Spread: c.Kafka.Leaders == "spread", Epoch: n.door.leadership, Settings: c.Settings(),
		RequestMemory: int64(n.memory.KafkaRequests), FetchMemory: int64(n.memory.KafkaFetches),
	})
}

// farewellTime is how long the other nodes wait for the AMQP clients of one that stops. A client
// that is idle may take seconds to answer connection.close, and nothing depends on its answer.
const farewellTime = 300 * time.Millisecond

// shutLasting has the clients of those servers go, until ctx ends. It returns when another node
// may take over, and rest when all have gone.
func (n *process) shutLasting(ctx context.Context) (rest func()) {
	var going sync.WaitGroup
	gone := map[string]chan struct{}{}
	for protocol, s := range n.lasting {
		done := make(chan struct{})
		gone[protocol] = done
		going.Go(func() {
			defer close(done)
			_ = s.Shutdown(ctx) // a client that does not finish in time is cut off; that is no failure
		})
	}
	var late <-chan time.Time
	if !n.replicas.Alone() {
		late = time.After(farewellTime)
	}
	select {
	case <-gone["amqp"]:
	case <-late:
	}
	<-gone["mqtt"]  // wills are published
	<-gone["kafka"] // requests are answered
	n.door.Release()
	return going.Wait
}
