package amqp

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/node/alarm"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

var errLeaderFailed = kernel.NewError(kernel.CodeUnknown, "no leader")

// beginOutage leaves channel 1 with a publish in flight and then methods, and channel 2 with a held publish.
func (c *waitingClient) beginOutage(methods ...wire.Method) {
	must(c.T, c.Conn.SetDeadline(time.Time{}))
	c.Write(publishAnd(1, methods...))
	c.Send(2, &wire.ChannelOpen{})
	c.expect("2 channel.open-ok")

	var alarms alarm.Snapshot
	alarms.Leader.On = true
	c.node.setAlarms(&alarms)
	c.Write(publishAnd(2))
	c.expect()
}

// expectCloseAfter checks that the kernel gets a number of publishes before the connection is closed.
func (c *waitingClient) expectCloseAfter(publishes int) {
	c.T.Helper()
	passTime(3 * time.Second)
	c.expect("0 connection.close 320")
	if got := c.node.sync(nil); got != publishes {
		c.T.Errorf("got %d publishes after the outage, want %d", got, publishes)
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
		go func() { _, _ = c.Conn.Write(bytes.Repeat(publishAnd(2), publishes)) }()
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
		passTime(time.Minute)
		c.expect()

		c.node.alarm(false)
		c.expectCloseAfter(1)
	})

	runWaiting(t, "client that never pauses", func(_ *testing.T, c *waitingClient) {
		c.beginOutage()
		c.node.sync(errLeaderFailed)
		c.node.alarm(false)
		for range 110 {
			c.Write(publishAnd(2))
			passTime(100 * time.Millisecond)
		}
		c.expect("0 connection.close 320")
	})

	runWaiting(t, "client that closes", func(_ *testing.T, c *waitingClient) {
		c.beginOutage()
		c.node.sync(errLeaderFailed)
		c.Send(0, &wire.ConnectionClose{})
		c.node.alarm(false)
		c.expect()

		c.node.sync(nil)
		c.expect("0 connection.close 320", "0 connection.close-ok")
	})
}

// passTime advances the fake time, and waits until the server has nothing left to do.
func passTime(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}
