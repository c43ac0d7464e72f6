package remote

import (
	"context"
	"fmt"
	"net/url"
	"time"

	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// sendTime is the time after which a call of Send starts no further request. It is short because a shovel's runner
// settles nothing until Send returns, and a failover repeats what is not settled.
const sendTime = 500 * time.Millisecond

// webhookTarget posts each message to an endpoint. It implements shovel.ConcurrentTarget.
type webhookTarget struct {
	endpoint    *endpoint
	concurrency int
	maxAttempts int // 0 is no limit
}

func openWebhook(hook *shovel.Webhook, u *url.URL) (shovel.Target, error) {
	e, err := newEndpoint(hook, u)
	return &webhookTarget{endpoint: e, concurrency: max(hook.Concurrency, 1), maxAttempts: hook.MaxAttempts}, err
}

// Concurrency implements shovel.ConcurrentTarget.
func (t *webhookTarget) Concurrency() int { return t.concurrency }

// Send implements shovel.Target. It makes one request at a time, and none after a failure.
func (t *webhookTarget) Send(ctx context.Context, batch []*shovel.Message) error {
	begin := time.Now()
	mayGoOn := true
	for i, m := range batch {
		if i > 0 && (!mayGoOn || time.Since(begin) >= sendTime || m.Expired()) {
			m.Err = shovel.ErrPostponed
			break
		}

		a := t.endpoint.post(ctx, m)
		t.record(m, a)
		mayGoOn = a.verdict == delivered || a.verdict == refused
	}
	return nil
}

// record sets the outcome of a message. A message that is delivered or refused is not sent again.
func (t *webhookTarget) record(m *shovel.Message, a answer) {
	switch a.verdict {
	case delivered:
		m.Err, m.Stored = nil, true
		return
	case refused:
		m.Err, m.Invalid = shovel.Refusal(a.reason), a.reason
		return
	}

	m.Err, m.RetryAfter = a.reason, a.retryAfter
	if a.verdict != failed {
		return
	}
	m.Failures++
	if m.Failures == t.maxAttempts {
		m.Invalid = fmt.Errorf("%w, which was failure %d of %d (%w)",
			a.reason, m.Failures, t.maxAttempts, shovel.ErrTooManyAttempts)
		m.Err = shovel.Refusal(m.Invalid)
	}
}

// Close implements shovel.Target.
func (t *webhookTarget) Close() { t.endpoint.transport.CloseIdleConnections() }
