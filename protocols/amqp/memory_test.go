package amqp

import (
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/protocols/amqp/amqptest"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// Credit shrinks when messages become large.
func TestCreditFollowsSize(t *testing.T) {
	n, addr := startServer(t, Config{})
	p := openChannel(t, dial(t, addr))

	_, err := p.QueueDeclare("q", true, false, false, false, nil)
	must(t, err)
	r := rawOpen(t, addr, 0)
	r.Send(1, &wire.BasicConsume{Queue: "q", NoAck: true})
	amqptest.Want[wire.BasicConsumeOk](r)
	const small, large = 600, 12
	for range small {
		publish(t, p, "q", amqp.Publishing{Body: make([]byte, 10)})
	}
	for range small { // raises the credit to its maximum
		amqptest.Want[wire.BasicDeliver](r)
	}
	for range large {
		publish(t, p, "q", amqp.Publishing{Body: make([]byte, 8<<20)})
	}

	awaitNode(t, n, func() bool { return len(n.queues["q"].batches) == small+large })
	n.mu.Lock()
	handed := large - len(n.queues["q"].ready)
	n.mu.Unlock()
	if handed > 4 { // in the buffers here, in the writer's hands, in the kernel's
		t.Errorf("%d large messages were handed out to a client that does not read", handed)
	}
}

// Above OutTotal, large messages are delivered only to clients that read.
func TestOutTotal(t *testing.T) { synctest.Test(t, testOutTotal) }

func testOutTotal(t *testing.T) {
	const clients, size, total, limit = 20, 256 << 10, 400, 4 << 20
	n := newFakeNode()

	q := &fakeQueue{name: "q", node: n, failed: map[int64]int32{}}
	n.queues["q"] = q
	s := newServer(Config{OutTotal: limit}, n)
	var serving sync.WaitGroup
	var all []*amqptest.Client
	end := func() {
		for _, r := range all {
			r.Conn.Close()
		}
		serving.Wait()
	}
	defer end()
	consume := func() *amqptest.Client {
		server, client := net.Pipe() // no buffer in it
		serving.Go(func() { s.handle(server) })
		r := newRaw(t, client)
		all = append(all, r)
		r.Open(0)
		r.Send(1, &wire.BasicConsume{Queue: "q", NoAck: true})
		amqptest.Want[wire.BasicConsumeOk](r)
		return r
	}

	publish := func(messages int) {
		n.mu.Lock()
		defer n.mu.Unlock()
		for range messages {
			q.append(&kernel.Record{Value: make([]byte, size)})
		}
	}

	ready := func() int {
		synctest.Wait()
		n.mu.Lock()
		defer n.mu.Unlock()
		return len(q.ready)
	}

	reader := consume()
	publish(1)
	amqptest.Want[wire.BasicDeliver](reader)
	publish(total)
	before := ready()
	for range clients {
		consume()
	}
	stuck := before - ready()

	if used := s.out.Of(nil).Used(); used < limit || used > limit+limit/2 {
		t.Errorf("%d bytes wait for clients that do not read", used)
	}

	for range total - stuck {
		amqptest.Want[wire.BasicDeliver](reader)
	}
	end()
	if used := s.out.Of(nil).Used(); used != 0 {
		t.Errorf("%d bytes are still booked", used)
	}
}

// newQueueServer returns a server with the queue "q", which has messages of the given sizes.
func newQueueServer(cfg Config, sizes ...int) (*Server, *fakeQueue) {
	n := newFakeNode()
	q := &fakeQueue{name: "q", node: n, failed: map[int64]int32{}}
	n.queues["q"] = q
	for _, size := range sizes {
		q.append(&kernel.Record{Value: make([]byte, size)})
	}
	return newServer(cfg, n), q
}

func pipedOpen(t *testing.T, s *Server) *amqptest.Client {
	r := piped(t, s)
	r.Open(0)
	r.Conn.SetDeadline(time.Time{})
	return r
}

func TestStalledClientIsDisconnectedOnlyIfOthersWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newQueueServer(Config{OutTotal: 1 << 20}, 4<<20, 4<<20)
		consume := func() *amqptest.Client {
			r := pipedOpen(t, s)
			r.Send(1, &wire.BasicConsume{Queue: "q"})
			amqptest.Want[wire.BasicConsumeOk](r)
			return r
		}

		consume()
		time.Sleep(time.Hour)
		if used := s.out.Of(nil).Used(); used < 4<<20 {
			t.Fatalf("got %d bytes of output after an hour, want the message of the stalled client", used)
		}

		begin := time.Now()
		other := consume()
		time.Sleep(account.Patience - time.Second)
		amqptest.Want[wire.BasicDeliver](other)
		if took := time.Since(begin); took < account.Patience || took > account.Patience+5*time.Second {
			t.Errorf("the second consumer got a message after %v, want %v", took, account.Patience)
		}
	})
}

// publishFrames returns the frames of a publish of size bytes to "q", in parts of 100,000.
func publishFrames(channel uint16, size int) (frames [][]byte) {
	header := headerFrame(60, uint64(size), 0)
	header[2] = byte(channel)
	frames = append(frames, join(wire.AppendMethod(nil, channel, &wire.BasicPublish{RoutingKey: "q"}), header))
	for ; size > 0; size -= 100_000 {
		frames = append(frames, frame(3, channel, make([]byte, min(size, 100_000))))
	}
	return frames
}

func wantStored(t *testing.T, q *fakeQueue, messages int) {
	t.Helper()
	synctest.Wait()
	q.node.mu.Lock()
	defer q.node.mu.Unlock()
	if got := len(q.batches); got != messages {
		t.Errorf("got %d stored messages, want %d", got, messages)
	}
}

// Each client interleaves two messages that do not fit the budget even alone.
func TestLargePublishesWaitForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const clients, size, limit = 8, 1_500_000, 1 << 20
		s, q := newQueueServer(Config{Input: account.NewInput(limit)})

		var all sync.WaitGroup
		for range clients {
			r := pipedOpen(t, s)
			r.Send(2, &wire.ChannelOpen{})
			amqptest.Want[wire.ChannelOpenOk](r)

			all.Go(func() {
				second := publishFrames(2, size)
				for i, first := range publishFrames(1, size) {
					time.Sleep(time.Second)
					if _, err := r.Conn.Write(join(first, second[i])); err != nil {
						t.Errorf("writing frame %d: %v", i, err)
						return
					}
					if used := s.in.Used(); used > limit+2*size {
						t.Errorf("got %d bytes of input, want at most the limit and one client's messages", used)
					}
				}
			})
		}

		all.Wait()
		time.Sleep(time.Minute)
		wantStored(t, q, 2*clients)
		if used := s.in.Used(); used != 0 {
			t.Errorf("got %d bytes of input at the end, want 0", used)
		}
	})
}

// A single-threaded client does not read while it writes.
func TestPublishIsReadWhileDeliveriesAreUnread(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, q := newQueueServer(Config{}, 4<<20)
		r := pipedOpen(t, s)
		r.Send(1, &wire.BasicConsume{Queue: "q"})
		amqptest.Want[wire.BasicConsumeOk](r)
		synctest.Wait()

		r.Write(join(publishFrames(1, 4<<20)...))
		wantStored(t, q, 2)
	})
}
