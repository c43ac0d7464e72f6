package pressure

import (
	"syscall"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/harness"
	"github.com/trivium-mq/trivium/integration/slow"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// A failed fsync is not retried: the node stops without confirming pending publishes.
// Confirmed messages survive the restart.
func TestSyncFails(t *testing.T) {
	slow.Skip(t)
	dir := t.TempDir()
	n, end := openFaulty(t, dir, 0)
	conn, ch, _, err := n.at.OpenAMQP()
	harness.Must(t, err)
	ended := conn.NotifyClose(make(chan *amqp091.Error, 1))
	p := &producer{ch: ch}
	harness.Must(t, ch.Confirm(false))
	harness.Declare(t, ch, "q")
	confirmed(t, p.publish(t, "q", []byte("before")))
	n.fault.Add(vfstest.Rule{Op: vfstest.OpSync, Name: "*.wal", Times: 1, Err: syscall.EIO})
	lost := p.publish(t, "q", []byte("lost"))
	if e := harness.Receive(t, ended); e == nil || e.Code != amqp091.InternalError {
		t.Errorf("closed with %v, want 541", e)
	}
	if lost.Acked() {
		t.Error("confirmed although the sync has failed")
	}
	if n.broker.Ready() == nil {
		t.Error("node reports ready after a failed fsync")
	}
	end()

	n, end = openFaulty(t, dir, 0)
	defer end()
	_, ch = n.at.DialAMQP(t)
	d, ok, err := ch.Get("q", true)
	if err != nil || !ok || string(d.Body) != "before" {
		t.Errorf("after the restart: %q, %v, %v", d.Body, ok, err)
	}
}

// Two-second fsyncs delay confirms but not heartbeats.
func TestSlowSync(t *testing.T) {
	slow.Skip(t)
	n, end := openFaulty(t, t.TempDir(), 0)
	defer end()
	conn, ch := n.at.DialAMQP(t)
	ended := conn.NotifyClose(make(chan *amqp091.Error, 1))
	p := &producer{ch: ch}
	harness.Must(t, ch.Confirm(false))
	harness.Declare(t, ch, "q")
	const delay = 2 * time.Second
	n.fault.Add(vfstest.Rule{Op: vfstest.OpSync, Name: "*.wal", Delay: delay})
	begin := time.Now()
	var all []*amqp091.DeferredConfirmation
	for range 12 { // enough for several fsyncs, without blocking the client's heartbeats
		all = append(all, p.publish(t, "q", make([]byte, 1<<20)))
	}
	for _, c := range all {
		confirmed(t, c)
	}
	if took := time.Since(begin); took < delay {
		t.Errorf("confirmed after %v", took)
	}
	n.fault.Clear()
	select {
	case e := <-ended:
		t.Errorf("closed with %v", e)
	default:
	}
}
