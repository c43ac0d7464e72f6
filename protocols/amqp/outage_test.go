package amqp

import (
	"bytes"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/node/alarm"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

var errLeaderFailed = kernel.NewError(kernel.CodeUnknown, "no leader")

// beginOutage leaves channel 1 with a publish in flight and then methods, and channel 2 with a held publish.
func (c *waitingClient) beginOutage(methods ...wire.Method) {
	must(c.t, c.nc.SetDeadline(time.Time{}))
	c.bytes(publishAnd(1, methods...))
	c.send(2, &wire.ChannelOpen{})
	c.expect("2 channel.open-ok")

	var alarms alarm.Snapshot
	alarms.Leader.On = true
	c.node.setAlarms(&alarms)
	c.bytes(publishAnd(2))
	c.expect()
}

// expectCloseAfter checks that the kernel gets a number of publishes before the connection is closed.
func (c *waitingClient) expectCloseAfter(publishes int) {
	c.t.Helper()
	time.Sleep(3 * time.Second) // synctest fake time
	c.expect("0 connection.close 320")
	if got := c.node.sync(nil); got != publishes {
		c.t.Errorf("got %d publishes after the outage, want %d", got, publishes)
	}
}

func TestOutageAnswersNoMethodWhosePublishFailed(t *testing.T) {
	for m := range waitingMethods {
		runWaiting(t, m.ID().String(), func(_ *testing.T, c *waitingClient) {
			c.beginOutage(m)
			c.node.sync(errLeaderFailed)
			c.expect()

			c.node.alarm(false)
			c.expectCloseAfter(1)
		})
	}
}

func TestOutageClosesOnlyAfterTheBacklog(t *testing.T) {
	runWaiting(t, "beyond the buffer", func(_ *testing.T, c *waitingClient) {
		const publishes = 20_000
		c.beginOutage()
		c.node.sync(errLeaderFailed)
		go func() { _, _ = c.nc.Write(bytes.Repeat(publishAnd(2), publishes)) }()
		c.expect()

		c.node.alarm(false)
		c.expectCloseAfter(1 + publishes)
	})

	runWaiting(t, "failure at the end of the outage", func(_ *testing.T, c *waitingClient) {
		c.beginOutage()
		c.node.alarms.Store(nil) // the connection has not been told yet
		c.node.sync(errLeaderFailed)
		c.expectCloseAfter(1)
	})

	runWaiting(t, "disk alarm after the outage", func(_ *testing.T, c *waitingClient) {
		c.beginOutage()
		c.node.sync(errLeaderFailed)
		c.node.alarm(true)
		time.Sleep(time.Minute) // synctest fake time
		c.expect()

		c.node.alarm(false)
		c.expectCloseAfter(1)
	})

	runWaiting(t, "client that never pauses", func(_ *testing.T, c *waitingClient) {
		c.beginOutage()
		c.node.sync(errLeaderFailed)
		c.node.alarm(false)
		for range 110 {
			c.bytes(publishAnd(2))
			time.Sleep(100 * time.Millisecond) // synctest fake time
		}
		c.expect("0 connection.close 320")
	})

	runWaiting(t, "client that closes", func(_ *testing.T, c *waitingClient) {
		c.beginOutage()
		c.node.sync(errLeaderFailed)
		c.send(0, &wire.ConnectionClose{})
		c.node.alarm(false)
		c.expect()

		c.node.sync(nil)
		c.expect("0 connection.close 320", "0 connection.close-ok")
	})
}
