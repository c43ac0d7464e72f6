package inbox

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/attempts"
)

// A client that crashes at a message gets that message again at each reconnect. Its session leaves memory between
// the connections, so the node's attempts.Log counts the redeliveries.

func (c *consumer) retryKey() attempts.Key {
	return attempts.Key{Kind: attempts.SessionDelivery, Tenant: c.inboxSet.tenant, Name: c.session.clientID}
}

// countRetry records that a record is sent again. It must be called before the client gets the record, because the
// acknowledgement ends the series.
func (c *consumer) countRetry(v *kernel.View) {
	c.retried.Store(true)
	c.inboxSet.cfg.Attempts.Add(attempts.Attempt{Key: c.retryKey(), Offset: v.Offset, Detail: string(v.Key)})
}

// countCompletion ends the series of redeliveries, because the client has acknowledged a message.
func (c *consumer) countCompletion() {
	if c.retried.Load() {
		c.retried.Store(false)
		c.inboxSet.cfg.Attempts.Complete(c.retryKey())
	}
}
