package memory

import (
	"bytes"
	"context"
	"encoding/binary"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// pausableConn is a socket whose reads can be paused.
type pausableConn struct {
	net.Conn
	open *sync.RWMutex // write-locked while it is shut
}

func (v pausableConn) Read(b []byte) (int, error) {
	v.open.RLock()
	conn := v.Conn // the gate is open
	v.open.RUnlock()
	return conn.Read(b)
}

// stalledConsumers are AMQP consumers whose reads can be paused together.
type stalledConsumers struct {
	at    harness.Addresses
	queue string
	gate  sync.RWMutex

	mu   sync.Mutex
	seen map[uint64]int // messages acknowledged, by number
	ends sync.WaitGroup
	cut  atomic.Int32
}

// consume acks deliveries and reconnects when it is disconnected.
func (s *stalledConsumers) consume(ctx context.Context, ready func()) {
	for ctx.Err() == nil {
		if err := s.once(ctx, ready); err != nil && ctx.Err() == nil {
			s.cut.Add(1)
		}
		ready = func() {}
	}
}

func (s *stalledConsumers) once(ctx context.Context, ready func()) error {
	conn, err := amqp.DialConfig("amqp://guest:guest@"+s.at.AMQP, amqp.Config{
		Heartbeat: 10 * time.Minute,
		Dial: func(network, addr string) (net.Conn, error) {
			nc, err := net.Dial(network, addr)
			if err == nil {
				err = nc.(*net.TCPConn).SetReadBuffer(64 << 10)
			}
			return pausableConn{nc, &s.gate}, err
		},
	})

	if err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.CloseDeadline(time.Now().Add(time.Second)) })
	defer stop()
	defer conn.CloseDeadline(time.Now().Add(time.Second)) //nolint:errcheck // the connection may be closed already
	ch, err := conn.Channel()
	if err != nil {
		return err
	}
	from, err := ch.Consume(s.queue, "", false, false, false, false, nil)
	if err != nil {
		return err
	}
	ready()
	for d := range from {
		number := binary.BigEndian.Uint64(d.Body)
		if d.Ack(false) == nil {
			s.mu.Lock()
			s.seen[number]++
			s.mu.Unlock()
		}
	}
	return net.ErrClosed
}

func (s *stalledConsumers) got() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.seen)
}

// Stalled consumers with unused credit stay within the memory budget and do not block
// others. All messages arrive once they resume.
func TestStalledConsumersOfLargeMessages(t *testing.T) {
	slow.Skip(t)
	const clients, messages, size, bound = 150, 160, 8 << 20, 1 << 30
	b := harness.Start(t, "--memory-limit", "1GiB") // one eighth is for AMQP output buffers
	_, ch := b.DialAMQP(t)
	harness.Declare(t, ch, "large")
	harness.Declare(t, ch, "small")
	harness.Must(t, ch.Confirm(false))
	s := &stalledConsumers{at: b.Addresses, queue: "large", seen: make(map[uint64]int)}
	ctx, cancel := context.WithCancel(context.Background())
	defer s.ends.Wait()
	defer cancel()
	var ready sync.WaitGroup
	ready.Add(clients)
	for range clients {
		s.ends.Go(func() { s.consume(ctx, ready.Done) })
	}
	ready.Wait()
	s.gate.Lock()
	shut := true
	defer func() {
		if shut {
			s.gate.Unlock()
		}
	}()

	body := bytes.Repeat([]byte{7}, size)
	var peak int64
	for i := range messages {
		binary.BigEndian.PutUint64(body, uint64(i))
		harness.PublishConfirmed(t, ch, "", "large", amqp.Publishing{Body: body, DeliveryMode: amqp.Persistent})
		peak = max(peak, b.Resident(t))
	}

	peak = max(peak, smallOnes(t, b), b.Resident(t))
	t.Logf("peak RSS with stalled consumers: %d MiB; %d disconnected", peak>>20, s.cut.Load())
	if peak > bound {
		t.Errorf("%d MiB are resident while %d consumers do not read", peak>>20, clients)
	}

	s.gate.Unlock()
	shut = false
	begin := time.Now()
	wait.Equal(wait.Within(t, 6*harness.Timeout), "all large messages", messages, func() int {
		peak = max(peak, b.Resident(t))
		return s.got()
	})
	t.Logf("all large messages after %v, at most %d MiB", time.Since(begin), peak>>20)
}

// smallOnes checks that a consumer of another queue is served meanwhile, and
// returns the most memory it saw.
func smallOnes(t *testing.T, b *harness.Broker) (peak int64) {
	t.Helper()
	_, ch := b.DialAMQP(t)

	harness.Must(t, ch.Confirm(false))
	from, err := ch.Consume("small", "", false, false, false, false, nil)
	harness.Must(t, err)
	for range 200 {
		harness.PublishConfirmed(t, ch, "", "small", amqp.Publishing{Body: make([]byte, 4000)})
		harness.Must(t, harness.Receive(t, from).Ack(false))
		peak = max(peak, b.Resident(t))
	}
	return peak
}
