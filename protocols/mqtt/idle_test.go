package mqtt

import (
	"context"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/protocols/listener"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// listen serves on a socket, because a connection over a pipe never becomes idle. It returns the address.
func (r *rig) listen() string {
	l, err := listener.Listen("127.0.0.1:0", listener.Options{})
	if err != nil {
		r.t.Fatal(err)
	}
	r.wg.Go(func() { _ = r.srv.Serve(l) })
	r.t.Cleanup(func() { _ = r.srv.Shutdown(context.Background()) })
	return l.Addr().String()
}

func (r *rig) device(address, id string) *wiretest.Client {
	return wiretest.Open(r.t, address, wiretest.ConnectRequest{Version: wire.V311, ClientID: id, Clean: true})
}

// awaitIdle waits until no connection has a reader or a writer.
func (r *rig) awaitIdle() {
	r.t.Helper()
	stacks := make([]byte, 1<<20)
	wait.For(r.t, "the connections are idle", func() bool {
		return !strings.Contains(string(stacks[:runtime.Stack(stacks, true)]), "mqtt.(*conn)")
	})
}

func (r *rig) keptBytes() int64 { return r.srv.keptPublishers.Of(nil).Used() }

func TestIdleConnectionKeepsItsPublisherUntilItEnds(t *testing.T) {
	r := newRig(t, Limits{})
	device := r.device(r.listen(), "device")
	for range 3 {
		device.Publish("t", "reading")
		r.awaitIdle()
		wait.Equal(t, "bytes of kept publishers", fakePublisherBytes, r.keptBytes)
	}

	if got := r.node.trims.Load(); got != 0 {
		t.Errorf("the publisher was freed %d times, want 0", got)
	}

	_ = device.Close()
	wait.Equal(t, "bytes of kept publishers after the close", 0, r.keptBytes)
}

func TestPublisherIsFreedAfterSilence(t *testing.T) {
	r := newRig(t, Limits{})
	r.srv.keepPublisherFor = 200 * time.Millisecond
	device := r.device(r.listen(), "device")
	for round := range int32(2) {
		device.Publish("t", "reading")
		wait.Equal(t, "freed publishers", round+1, r.node.trims.Load)
		wait.Equal(t, "bytes of kept publishers", 0, r.keptBytes)

		r.awaitIdle()
		device.Send([]byte{wire.Pingreq << 4, 0})
		device.Want(wire.Pingresp)
		r.awaitIdle()
		if got := r.keptBytes(); got != 0 {
			t.Errorf("got %d bytes of kept publishers after a ping, want 0", got)
		}
	}
}

func TestKeptPublishersStayWithinTheirBudget(t *testing.T) {
	r := newRig(t, Limits{})
	r.srv.keptPublishers = &account.Pool{Limit: 2 * fakePublisherBytes}
	address := r.listen()
	for _, id := range []string{"a", "b", "c", "d", "e"} {
		r.device(address, id).Publish("t", "reading")
	}

	wait.Equal(t, "freed publishers", 3, r.node.trims.Load)
	wait.Equal(t, "bytes of kept publishers", 2*fakePublisherBytes, r.keptBytes)
}

func TestAckOfAQuietConnectionNeedsNoWriter(t *testing.T) {
	r := newRig(t, Limits{})
	r.node.onPublish = func(published) (int, error) { return 1, nil }
	device := r.device(r.listen(), "device")
	device.Send(publishPacket(wire.V311, 1, 7, "t", "reading"))
	wait.Equal(t, "publishes", 1, func() int { return len(r.node.messages()) })
	r.awaitIdle()

	p := r.node.messages()[0]
	c := p.done.(*conn)
	c.Completed(p.token, kernel.Result{})
	c.Flush()
	c.out.mu.Lock()
	hasWriter, unsent := c.out.wake != nil, len(c.out.buf)
	c.out.mu.Unlock()

	if hasWriter || unsent > 0 {
		t.Errorf("after Flush: writer running %v with %d bytes unsent, want neither", hasWriter, unsent)
	}
	device.Want(wire.Puback)
}

// A slow link cuts packets anywhere, and the connection becomes idle between the parts.
func TestQuietConnectionReadsPacketsInParts(t *testing.T) {
	r := newRig(t, Limits{})
	address := r.listen()
	first, second := publishPacket(wire.V311, 1, 1, "t", "a"), publishPacket(wire.V311, 1, 2, "t", "b")
	stream := append(first, second...)
	for cut := 1; cut < len(stream); cut += 3 {
		device := r.device(address, "device")
		r.awaitIdle()

		device.Send(stream[:cut])
		<-time.After(quietIdleAfter + 5*time.Millisecond)
		device.Send(stream[cut:])
		for id := byte(1); id <= 2; id++ {
			if got := device.Want(wire.Puback); got[1] != id {
				t.Fatalf("cut at %d: got PUBACK %d, want %d", cut, got[1], id)
			}
		}
		_ = device.Close()
	}
}
