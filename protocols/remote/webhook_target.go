package remote

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel/delivery/shovel"
)

// A runner settles nothing until Send returns, and a failover repeats what is not settled. Send therefore
// starts no request after sendTime. It must then wait for the slowest one, so with concurrent requests it
// first makes enough of them, minRounds for each, that this wait is a small part of its time.
const (
	sendTime  = 500 * time.Millisecond
	minRounds = 8
)

// webhookTarget posts each message to an endpoint.
//
// A message is ready when the previous one of its sequence is delivered or refused, and the oldest ready
// message goes first. Each sequence thus has at most one request at a time, and with a concurrency of one
// all messages are in order. A delivered or refused message is marked as such, so that it is not sent again
// while it waits behind one that has failed.
type webhookTarget struct {
	endpoint    *endpoint
	concurrency int
	maxAttempts int // 0 is no limit

	// After a failure, no request starts before resume.
	failure error
	resume  time.Time
}

func openWebhook(hook *shovel.Webhook, u *url.URL) (shovel.Target, error) {
	e, err := newEndpoint(hook, u)
	return &webhookTarget{endpoint: e, concurrency: max(hook.Concurrency, 1), maxAttempts: hook.MaxAttempts}, err
}

// Send implements shovel.Target.
func (t *webhookTarget) Send(ctx context.Context, batch []*shovel.Message) error {
	begin := time.Now()
	if begin.Before(t.resume) {
		batch[0].Err = t.failure
		return nil
	}
	t.failure = nil

	ready, next := sequences(batch)
	for _, m := range batch {
		m.Err = shovel.ErrPostponed
	}

	type response struct {
		index int
		answer
	}
	responses := make(chan response)
	started, running := 0, 0
	for {
		inTime := started <= minRounds*(t.concurrency-1) || time.Since(begin) < sendTime
		if len(ready) > 0 && running < t.concurrency && t.failure == nil && inTime {
			i := ready[0]
			ready = ready[1:]
			started++
			running++
			go func() { responses <- response{i, t.endpoint.post(ctx, batch[i])} }()
			continue
		}
		if running == 0 {
			return nil
		}

		r := <-responses
		running--
		if successor := next[r.index]; t.record(batch[r.index], r.answer) && successor != 0 {
			at, _ := slices.BinarySearch(ready, successor)
			ready = slices.Insert(ready, at, successor)
		}
	}
}

// sequences returns the index of the first message of each sequence, and for each message the index of
// the next one in its sequence, or 0.
func sequences(batch []*shovel.Message) (first, next []int) {
	next = make([]int, len(batch))
	last := map[string]int{}
	for i, m := range batch {
		if previous, ok := last[m.Call.Sequence]; ok && m.Call.Sequence != "" {
			next[previous] = i
		} else {
			first = append(first, i)
		}
		last[m.Call.Sequence] = i
	}
	return first, next
}

// record sets the outcome of a message, and reports whether it is final.
func (t *webhookTarget) record(m *shovel.Message, a answer) (final bool) {
	if a.verdict == failed {
		m.Call.Failures++
	}

	switch {
	case a.verdict == delivered:
		m.Err, m.Stored = nil, true
		return true
	case a.verdict == refused:
		m.Err, m.Invalid = shovel.Refusal(a.reason), a.reason
		return true
	case a.verdict == failed && m.Call.Failures == t.maxAttempts:
		m.Invalid = fmt.Errorf("%w, which was failure %d of %d (dest-max-attempts)", a.reason, m.Call.Failures, t.maxAttempts)
		m.Err = shovel.Refusal(m.Invalid)
		final = true
	default:
		m.Err = a.reason
	}

	if a.retryAfter > 0 {
		a.reason = fmt.Errorf("%w, and asked for a pause of %v", a.reason, a.retryAfter.Round(time.Second))
	}
	if resume := time.Now().Add(max(a.retryAfter, shovel.MinWebhookPause)); resume.After(t.resume) {
		t.failure, t.resume = a.reason, resume
	}
	return final
}

// Close implements shovel.Target.
func (t *webhookTarget) Close() { t.endpoint.transport.CloseIdleConnections() }
