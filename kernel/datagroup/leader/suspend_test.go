package leader

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
)

// suspended is a consumer that has received some records, and whose stream has then broken.
type suspended struct {
	datagroup.Suspender
	q   queue
	req datagroup.JoinRequest
}

func (q queue) suspendAfter(opt kernel.ConsumerOptions, values ...string) suspended {
	q.f.t.Helper()
	req := datagroup.JoinRequest{ID: 7, Options: opt, Remote: true}
	m, in, err := q.tryJoin(req)
	must(q.f.t, err)
	m.Credit(1000)
	for _, v := range values {
		q.publish(v)
	}
	in.want(q.f.t, values...)

	s := suspended{m.(datagroup.Suspender), q, req}
	s.Suspend()
	return s
}

func (s suspended) tryRejoin(claims ...int64) (datagroup.Consumer, *inbox, error) {
	s.req.Rejoin = datagroup.LaterJoin
	for _, offset := range claims {
		s.req.Held = append(s.req.Held, kernel.RecordID{Offset: offset})
	}
	return s.q.tryJoin(s.req)
}

func TestSuspendedConsumerKeepsWhatItClaimsWhileOthersGoOn(t *testing.T) {
	q := newFixture(t).declare("q", kernel.Queue{})
	s := q.suspendAfter(kernel.ConsumerOptions{}, "a", "b", "c", "d")
	_, other := q.consume(kernel.ConsumerOptions{})
	q.publish("e")
	other.want(t, "e")

	m, in, err := s.tryRejoin(0, 2)
	must(t, err)
	other.want(t, "e", "b", "d")
	if len(in.lost) > 0 {
		t.Errorf("lost = %v, want nothing", in.lost)
	}

	s.Abandon() // its successor has the records
	must(t, m.Commit(soon(t), []kernel.Ack{{Outcome: kernel.Accept, First: 0, Last: 0}}))
	m.Leave()
	other.want(t, "e", "b", "d", "c")
}

func TestRecordsOfASuspendedConsumerReturnInOrderAndCountNoFailure(t *testing.T) {
	q := newFixture(t).declare("q", kernel.Queue{Arguments: []kernel.Argument{{Name: "x-delivery-limit", Value: int64(0)}}})
	s := q.suspendAfter(kernel.ConsumerOptions{}, "a", "b")
	s.Abandon()
	q.publish("c")
	_, other := q.consume(kernel.ConsumerOptions{})
	other.want(t, "a", "b", "c")

	_, in, err := s.tryRejoin(0, 1)
	must(t, err)
	if len(in.lost) != 2 {
		t.Errorf("a late consumer has lost %v, want both records", in.lost)
	}
}

func TestSuspendedSingleActiveConsumerStaysActive(t *testing.T) {
	q := newFixture(t).declare("q", kernel.Queue{Arguments: []kernel.Argument{{Name: "x-single-active-consumer", Value: true}}})
	s := q.suspendAfter(kernel.ConsumerOptions{}, "a")
	_, standby := q.consume(kernel.ConsumerOptions{})
	q.publish("b")

	m, in, err := s.tryRejoin(0)
	must(t, err)
	m.Credit(10)
	in.want(t, "b")
	standby.want(t)
}

func TestSuspendedExclusiveConsumerKeepsItsQueueUntilItIsAbandoned(t *testing.T) {
	q := newFixture(t).declare("q", kernel.Queue{})
	s := q.suspendAfter(kernel.ConsumerOptions{Exclusive: true, Tag: "x"})
	_, _, err := q.tryJoin(datagroup.JoinRequest{})
	wantCode(t, err, kernel.CodeAccessRefused)

	m, _, err := s.tryRejoin()
	must(t, err)
	m.(datagroup.Suspender).Suspend()
	m.(datagroup.Suspender).Abandon()
	_, _, err = s.tryRejoin()
	wantCode(t, err, kernel.CodeFenced)
}

func TestConsumerTimeoutRunsWhileAConsumerIsSuspended(t *testing.T) {
	q := newFixture(t).declare("q", kernel.Queue{})
	s := q.suspendAfter(kernel.ConsumerOptions{Timeout: 100 * time.Millisecond}, "a")
	_, other := q.consume(kernel.ConsumerOptions{})
	other.want(t, "a")
	_, _, err := s.tryRejoin(0)
	wantCode(t, err, kernel.CodeTimeout)
}
