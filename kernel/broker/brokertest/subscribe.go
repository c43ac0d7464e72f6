package brokertest

import (
	"sync"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
)

// Subscribe adds a subscription, or resumes it, and grants it credit.
func Subscribe(t testing.TB, s *session.Session, filter string, qos byte) *Inbox {
	t.Helper()
	out, in, err := TrySubscribe(t, s, filter, qos)
	Must(t, err)
	if out.Consumer != nil {
		out.Consumer.Credit(100)
	}
	return in
}

// TrySubscribe adds or resumes a subscription without credit. For one in the session's inbox, the
// result has the inbox's consumer, with which the partition to settle is the result's Number.
func TrySubscribe(t testing.TB, s *session.Session, filter string, qos byte) (session.Subscribed, *Inbox, error) {
	in := NewInbox()
	all, err := s.Subscribe(Soon(t),
		[]session.Spec{{Subscription: kernel.Subscription{Filter: filter, QoS: qos}, To: in, Live: in}})
	if err != nil {
		return session.Subscribed{}, in, err
	}

	out := all[0]
	if out.Err != nil || out.Number == 0 {
		return out, in, out.Err
	}

	to, loaded := splitters.LoadOrStore(s, &splitter{inboxes: make(map[int32]*Inbox)})
	if !loaded {
		t.Cleanup(func() { splitters.Delete(s) })
	}
	to.(*splitter).add(out.Number, in)
	out.Consumer, err = s.JoinInbox(Soon(t), to.(*splitter))
	return out, in, err
}

// splitters holds a *splitter by *session.Session.
var splitters sync.Map

// splitter passes the deliveries of a session's inbox to an Inbox for each subscription. It keeps
// those of a subscription that has not been resumed yet.
type splitter struct {
	mu      sync.Mutex
	inboxes map[int32]*Inbox
	early   []kernel.Delivery
}

func (s *splitter) add(number int32, in *Inbox) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inboxes[number] = in
	early := s.early
	s.early = nil
	s.split(early)
}

// Deliver implements kernel.Receiver.
func (s *splitter) Deliver(batch []kernel.Delivery) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.split(batch)
}

func (s *splitter) split(batch []kernel.Delivery) {
	for i, d := range batch {
		if in := s.inboxes[d.Partition]; in != nil {
			in.Deliver(batch[i : i+1])
			continue
		}
		d.Record = d.Record.Clone()
		s.early = append(s.early, d)
	}
}

// Ended implements kernel.Receiver.
func (s *splitter) Ended(reason error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, in := range s.inboxes {
		in.Ended(reason)
	}
}
