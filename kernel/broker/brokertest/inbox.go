package brokertest

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/delivery/consume"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// Inbox is a consumer and non-durable subscriber that records its deliveries.
type Inbox struct {
	mu      sync.Mutex
	wake    chan struct{}
	values  []string
	Offsets map[string]int64
	Reason  error
	room    chan struct{} // nil = unlimited capacity
	max     int
	accepts kernel.Settler // nil unless each delivery is accepted at once
}

// NewInbox returns an empty Inbox.
func NewInbox() *Inbox {
	return &Inbox{wake: make(chan struct{}, 1), Offsets: make(map[string]int64)}
}

func (in *Inbox) note(value string) {
	in.values = append(in.values, value)
	wakeup.Signal(in.wake)
}

// Deliver implements kernel.Receiver.
func (in *Inbox) Deliver(batch []kernel.Delivery) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.accepts != nil {
		kernel.SettleBatch(in.accepts, kernel.Accept, batch)
	}
	for i := range batch {
		v := string(batch[i].Record.Value)
		in.Offsets[v] = batch[i].Offset
		in.note(v)
	}
}

// Ended implements kernel.Receiver.
func (in *Inbox) Ended(reason error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.Reason = reason
	in.note("(ended)")
}

// Offer implements kernel.TransientSubscriber.
func (in *Inbox) Offer(m *kernel.TransientMessage, handle uint64) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.room != nil && len(in.values) >= in.max {
		return false
	}
	in.note(fmt.Sprintf("%s=%s", m.Name, m.Record.Value))
	return true
}

// Overflow implements kernel.TransientSubscriber.
func (in *Inbox) Overflow() {}

// Writable implements kernel.TransientSubscriber.
func (in *Inbox) Writable() <-chan struct{} {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.room == nil || len(in.values) < in.max {
		open := make(chan struct{})
		close(open)
		return open
	}
	return in.room
}

// Wait returns the values once there are n of them.
func (in *Inbox) Wait(t testing.TB, n int) []string {
	t.Helper()
	limit := time.After(Patience)
	for {
		in.mu.Lock()
		got := append([]string(nil), in.values...)
		in.mu.Unlock()

		if len(got) >= n {
			if len(got) > n {
				t.Fatalf("got %d: %.20q, want %d", len(got), got, n)
			}
			return got
		}

		select {
		case <-in.wake:
		case <-limit:
			t.Fatalf("got %d: %.20q, want %d", len(got), got, n)
		}
	}
}

// Consume adds a consumer to a queue and grants it credit.
func Consume(t testing.TB, c *broker.Conn, name string, opt kernel.ConsumerOptions, credit int) (*consume.Consumer, *Inbox) {
	t.Helper()
	addr, err := c.Address(name)
	if err != nil {
		t.Fatal(err)
	}
	in := NewInbox()
	consumer, err := c.Join(Soon(t), addr, opt, in)
	if err != nil {
		t.Fatalf("join %s: %v", name, err)
	}
	if opt.AutoSettle {
		in.accepts = consumer
	}
	consumer.Credit(credit)
	return consumer, in
}

// AttachSession attaches an MQTT session and reports whether it existed.
func AttachSession(t testing.TB, c *broker.Conn, id string, clean bool, expiry time.Duration) (*session.Session, bool) {
	t.Helper()
	s, present, err := c.AttachSession(Soon(t), session.Request{ClientID: id, Clean: clean, Expiry: expiry}, func() {})
	Must(t, err)
	return s, present
}
