package remote

import (
	"cmp"
	"context"
	"net/url"

	"github.com/eclipse/paho.golang/paho"
	"github.com/eclipse/paho.mqtt.golang/packets"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// Unsubscribe implements shovel.Dialer.
func (Dialer) Unsubscribe(ctx context.Context, spec *shovel.Spec, uri string) error {
	u, err := shovel.ParseURI(uri)
	if err != nil {
		return err
	}
	if spec.Source.Protocol != shovel.MQTT {
		return unbindQueue(ctx, spec, u)
	}

	_, err = openMQTT(ctx, spec, u, endMQTTSession, endMQTT3Session)
	return err
}

// unbindQueue unbinds the queue through which a shovel reads an exchange. It deletes the queue only if that is empty.
func unbindQueue(ctx context.Context, spec *shovel.Spec, u *url.URL) error {
	queue := clientName(spec, "")
	unbind := func(ch *amqp091.Channel) error {
		if err := ch.QueueUnbind(queue, *cmp.Or(spec.Source.Key, new("")), *spec.Source.Exchange, nil); err != nil {
			return err
		}
		_, _ = ch.QueueDelete(queue, false, true, false) // otherwise it expires
		return nil
	}

	return dialAMQP(ctx, spec, u, nil, func(c *amqpConn) error {
		defer c.Close()
		return c.withChannel(unbind)
	})
}

// endMQTTSession replaces the session of a source by one that ends with its connection.
func endMQTTSession(ctx context.Context, spec *shovel.Spec, u *url.URL) (struct{}, error) {
	var c mqttConn
	connect := &paho.Connect{ClientID: clientName(spec, "In"), CleanStart: true, KeepAlive: keepAliveSeconds}
	err := c.dial(ctx, u, nil, paho.ClientConfig{}, connect)
	if err == nil {
		c.Close()
	}
	return struct{}{}, err
}

// endMQTT3Session is endMQTTSession for MQTT 3.1.1.
func endMQTT3Session(ctx context.Context, spec *shovel.Spec, u *url.URL) (struct{}, error) {
	var c mqtt3Conn
	err := c.dial(ctx, u, level311, clientName(spec, "In"), nil)
	if err == nil {
		go c.serve(func(packets.ControlPacket) error { return nil })
		c.Close()
	}
	return struct{}{}, err
}
