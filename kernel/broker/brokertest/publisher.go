package brokertest

import (
	"sync"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// Outcomes collects completions.
type Outcomes struct {
	mu      sync.Mutex
	Results map[uint64]kernel.Result
	wake    chan struct{}
}

// NewOutcomes returns an empty Outcomes.
func NewOutcomes() *Outcomes {
	return &Outcomes{Results: make(map[uint64]kernel.Result), wake: make(chan struct{}, 1)}
}

// Completed implements kernel.Completion.
func (o *Outcomes) Completed(token uint64, res kernel.Result) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if _, twice := o.Results[token]; twice {
		panic("completed twice")
	}
	o.Results[token] = res
}

// Flush implements kernel.Completion.
func (o *Outcomes) Flush() {
	wakeup.Signal(o.wake)
}

// Wait returns the outcome of the publish with a token once it is known.
func (o *Outcomes) Wait(t testing.TB, token uint64) kernel.Result {
	t.Helper()
	limit := time.After(Patience)
	for {
		o.mu.Lock()
		res, ok := o.Results[token]
		o.mu.Unlock()
		if ok {
			return res
		}
		select {
		case <-o.wake:
		case <-limit:
			t.Fatalf("publish %d was not completed", token)
		}
	}
}

// Publisher publishes and waits for each outcome.
type Publisher struct {
	t        testing.TB
	Raw      *publish.Publisher
	Outcomes *Outcomes
	Token    uint64
}

// NewPublisher returns a publisher of c that is closed at the end of the test.
func NewPublisher(t testing.TB, c *broker.Conn) *Publisher {
	done := NewOutcomes()
	p := c.Publisher(done)
	t.Cleanup(p.Close)
	return &Publisher{t: t, Raw: p, Outcomes: done}
}

// ToExchange publishes to an exchange, waits for the outcome and returns the number of matches.
func (p *Publisher) ToExchange(exchange, key, value string) int {
	p.t.Helper()
	p.Token++
	n, err := p.Raw.ToExchange(exchange, key,
		&kernel.Record{Key: []byte(key), Value: []byte(value)}, kernel.PublishOptions{}, p.Token)
	if err != nil {
		p.t.Fatalf("publish %s to %q %q: %v", value, exchange, key, err)
	}
	if res := p.Outcomes.Wait(p.t, p.Token); res.Err != nil {
		p.t.Fatalf("publish %s to %q %q: %v", value, exchange, key, res.Err)
	}
	return n
}

// ToTopic publishes to a topic, waits for the outcome and returns the number of matches.
func (p *Publisher) ToTopic(name, value string) int {
	p.t.Helper()
	p.Token++
	n, err := p.Raw.ToTopic(name, &kernel.Record{Key: []byte(name), Value: []byte(value)}, p.Token)
	if err != nil {
		p.t.Fatalf("publish %s to %s: %v", value, name, err)
	}

	res := p.Outcomes.Wait(p.t, p.Token)
	if res.Err != nil {
		p.t.Fatalf("publish %s to %s: %v", value, name, res.Err)
	}
	if res.Unmatched { // the matches were only candidates
		return 0
	}
	return n
}

// BatchOf returns a record batch with one record for each value.
func BatchOf(values ...string) []byte {
	var b record.Builder
	b.Reset()
	for _, v := range values {
		b.Append(&record.Record{Value: []byte(v), Timestamp: 1_700_000_000_000})
	}
	return b.Finish(nil)
}

// WithDedupID publishes a message with a deduplication ID and waits for the outcome.
func (p *Publisher) WithDedupID(id, exchange, key, value string) int {
	p.t.Helper()
	p.Token++
	r := &kernel.Record{Key: []byte(key), Value: []byte(value)}
	r.Headers = []kernel.Header{
		{Key: kernel.HeaderExchange, Value: []byte(exchange)},
		{Key: kernel.HeaderDedup, Value: []byte(id)},
	}
	n, err := p.Raw.ToExchange(exchange, key, r, kernel.PublishOptions{ID: kernel.NewDedupID([]byte(id))}, p.Token)
	p.WantOutcome(value, err)
	return n
}

// WantOutcome fails the test unless the publish with the current Token, which returned err, succeeds.
func (p *Publisher) WantOutcome(value string, err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatalf("publish %s: %v", value, err)
	}
	if res := p.Outcomes.Wait(p.t, p.Token); res.Err != nil {
		p.t.Fatalf("publish %s: %v", value, res.Err)
	}
}

// QoS2 publishes with a session's packet ID and waits for the outcome.
func (p *Publisher) QoS2(s *session.Session, packetID uint16, name, value string) int {
	p.t.Helper()
	p.Token++
	n, err := s.PublishQoS2(p.Raw, packetID, name,
		&kernel.Record{Key: []byte(name), Value: []byte(value)}, publish.Options{}, p.Outcomes, p.Token)
	if err != nil {
		p.t.Fatalf("publish %s to %s: %v", value, name, err)
	}
	if res := p.Outcomes.Wait(p.t, p.Token); res.Err != nil {
		p.t.Fatalf("publish %s to %s: %v", value, name, res.Err)
	}
	return n
}

// Release releases packet IDs and returns those that the session did not know.
func (p *Publisher) Release(s *session.Session, packetIDs ...uint16) (unknown []uint16) {
	p.t.Helper()
	p.Token++
	s.Release(packetIDs, func(list []uint16, err error) {
		unknown = list
		p.Outcomes.Completed(p.Token, kernel.Result{Err: err})
		p.Outcomes.Flush()
	})
	if res := p.Outcomes.Wait(p.t, p.Token); res.Err != nil {
		p.t.Fatal(res.Err)
	}
	return unknown
}

// Retain publishes a retained message and waits for its outcome.
func (p *Publisher) Retain(name, value string, headers ...kernel.Header) error {
	p.t.Helper()
	p.Token++
	_, err := p.Raw.Retain(name, &kernel.Record{Key: []byte(name), Value: []byte(value), Headers: headers}, p.Token)
	if err != nil {
		return err
	}
	return p.Outcomes.Wait(p.t, p.Token).Err
}
