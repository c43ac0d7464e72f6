package kafka

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
)

// With room for one batch per response, the partitions of a session take turns, and those without
// news are left out.
func TestFetchSessionServesPartitionsInTurn(t *testing.T) {
	addr, _ := start(t, newFake(), nil)
	p := dial(t, addr)

	req := fetchRequest(12, "a", p.createTopic("a", 1), 0, 0)
	req.Topics = append(req.Topics, fetchRequest(12, "b", p.createTopic("b", 1), 0, 0).Topics...)
	req.SessionEpoch = 0
	req.MaxBytes = 1
	req.SessionID = ask[*kmsg.FetchResponse](p, req).SessionID
	req.Topics = nil
	next := func() (listed, served []string) {
		req.SessionEpoch++
		for _, topic := range ask[*kmsg.FetchResponse](p, req).Topics {
			listed = append(listed, topic.Topic)
			if len(topic.Partitions[0].RecordBatches) > 0 {
				served = append(served, topic.Topic)
			}
		}
		return listed, served
	}

	if listed, _ := next(); listed != nil {
		t.Errorf("without news: got topics %v, want none", listed)
	}

	p.produce("a", makeBatch("1"))
	p.produce("b", makeBatch("1"))
	for _, want := range []string{"a", "b", "a"} {
		if _, served := next(); !slices.Equal(served, []string{want}) {
			t.Errorf("got records of %v, want %s", served, want)
		}
	}
}

func TestFetchSessionsAreBoundedAndPrivate(t *testing.T) {
	var cache fetchSessions
	owner, now := kernel.Identity{User: "a"}, time.Now()
	open := func(user kernel.Identity, id, epoch int32, at time.Time) (int32, int16) {
		req := fetchRequest(12, "t", kernel.TopicID{}, 0, 0)
		req.SessionID, req.SessionEpoch = id, epoch
		s, code := cache.open(user, req, at)
		return sessionID(s), code
	}

	first, _ := open(owner, 0, 0, now)
	for range maxFetchSessions - 1 {
		open(owner, 0, 0, now)
	}
	if id, code := open(owner, 0, 0, now); id != 0 || code != 0 {
		t.Errorf("full cache: got session %d and error %d, want neither", id, code)
	}

	stranger := kernel.Identity{User: "b"}
	open(stranger, first, -1, now)
	if _, code := open(stranger, first, 1, now); code != kerr.FetchSessionIDNotFound.Code {
		t.Errorf("another user's session: got error %d, want FETCH_SESSION_ID_NOT_FOUND", code)
	}

	later := now.Add(sessionIdleTime)
	if id, code := open(owner, first, 1, later); id != first {
		t.Errorf("own session: got session %d and error %d, want %d", id, code, first)
	}
	if id, _ := open(owner, 0, 0, later); id == 0 || cache.partitions != 2 {
		t.Errorf("with idle sessions: got session %d and %d cached partitions, want a session and 2", id, cache.partitions)
	}
}
