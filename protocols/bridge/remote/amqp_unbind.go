package remote

import (
	"cmp"
	"context"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// Unbind implements shovel.Dialer.
func (Dialer) Unbind(ctx context.Context, spec *shovel.Spec, uri string) error {
	u, err := shovel.ParseURI(uri)
	if err != nil {
		return err
	}

	queue := clientName(spec, "")
	unbind := func(ch *amqp091.Channel) error {
		if err := ch.QueueUnbind(queue, *cmp.Or(spec.Source.Key, new("")), *spec.Source.Exchange, nil); err != nil {
			return err
		}
		_, _ = ch.QueueDelete(queue, true, true, false) // a queue that stays will expire
		return nil
	}

	return dialAMQP(ctx, spec, u, nil, func(c *amqpConn) error {
		defer c.Close()
		return c.withChannel(unbind)
	})
}
