package clustertest

import (
	"context"
	"errors"
	"fmt"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/failures/cluster/history"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// Answered reports whether err is a broker error with the given code.
func Answered(err error, code int) bool {
	e, ok := errors.AsType[*amqp.Error](err)
	return ok && e.Server && e.Code == code
}

// name declares, deletes and looks for a few queues.
func (l *load) name(ctx context.Context, c *client) {
	for ctx.Err() == nil {
		conn, err := DialAMQP(c.node())
		if err != nil {
			wakeup.Sleep(ctx, Retry)
			continue
		}

		c.epoch++
		for n := 20 + c.rng.IntN(100); n > 0 && ctx.Err() == nil && err == nil; n-- {
			err = l.nameOnce(c, conn)
			wakeup.Sleep(ctx, 20*time.Millisecond)
		}

		conn.Close()
		if err != nil {
			wakeup.Sleep(ctx, Retry)
		}
	}
}

func (l *load) nameOnce(c *client, conn *Connection) error {
	if conn.Channel.IsClosed() { // after a 404
		var err error
		if conn.Channel, err = conn.Conn.Channel(); err != nil {
			return err
		}
	}

	name, verb := fmt.Sprint("name-", c.rng.IntN(3)), []history.Verb{
		history.Declare, history.Delete, history.Look, history.Look,
	}[c.rng.IntN(4)]
	done := l.Objects.Begin(name, memberName(c), verb)
	var err error
	switch verb {
	case history.Declare:
		_, err = conn.Channel.QueueDeclare(name, true, false, false, false, nil)
	case history.Delete:
		_, err = conn.Channel.QueueDelete(name, false, false, false)
	default:
		_, err = conn.Channel.QueueDeclarePassive(name, true, false, false, false, nil)
	}

	switch {
	case err == nil:
		done(history.Done)
		c.done.Add(1)
	case verb == history.Look && Answered(err, amqp.NotFound):
		done(history.Denied)
		c.done.Add(1)
		err = nil
	default:
		done(history.NoAnswer)
	}
	return err
}
