package bench

import (
	"context"
	"time"
)

// mixed publishes over MQTT at QoS 1 (MQTTServer) and consumes and acks over AMQP
// (Server) from a durable queue bound to amq.topic. Latency is end to end.
func mixed(ctx context.Context, o Options) (Result, error) {
	o.Outstanding = min(o.Outstanding, packetIDs-1)
	c, err := dialAMQP(o.Server, o.User, o.Password)
	if err != nil {
		return Result{}, err
	}
	defer c.close()

	if err := c.declare(o.Name, o.QueueType, 0); err != nil {
		return Result{}, err
	}
	if err := c.bind(o.Name, "amq.topic", o.Name); err != nil {
		return Result{}, err
	}
	if err := c.consume(o.Prefetch, o.Name); err != nil {
		return Result{}, err
	}

	// The queue is in the virtual host "/", which need not be the broker's default for MQTT.
	if o.User == "" {
		o.User, o.Password = "guest", "guest"
	}
	o.User = "/:" + o.User

	var latency histogram
	s := newReceivedSet(o.Publishers)
	return publishMQTT(ctx, o, o.MQTTServer, s, &latency, func(stop *completion) error {
		return c.readDeliveries(max(o.Prefetch/4, 1), func(p []byte) (bool, error) {
			pub, seq, sent, err := parse(p)
			if err != nil {
				return false, err
			}
			latency.add(time.Duration(now() - sent))
			return !stop.arrived(s.receive(pub, seq)), nil
		})
	}, c.close)
}
