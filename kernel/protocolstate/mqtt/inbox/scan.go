package inbox

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/kv"
)

// HasSubscribers reports whether a subscription of a tenant matches one of the names.
func (ib *Inboxes) HasSubscribers(ctx context.Context, tenant string, names []kernel.InboxName) (bool, error) {
	topic, ok := ib.topicOf(tenant)
	if !ok {
		return false, nil
	}
	return ib.Match(ctx, topic.ID, names)
}

// ScanSubscriptions calls fn for the stored subscriptions of a session, or of all sessions of the
// tenant if n.ClientID is empty, until fn returns false. It does not wait for locked sessions.
func (ib *Inboxes) ScanSubscriptions(n Name, fn func(clientID string, sub Subscription) bool) error {
	topic, ok := ib.topicOf(n.Tenant)
	if !ok {
		return nil
	}

	k := keysOf(topic.ID)
	prefix := k.sessions()
	if n.ClientID != "" {
		prefix = k.cursor(n.ClientID)
	}

	return ib.leader.Store().IterateFrom(prefix, prefix, func(key, value []byte) error {
		clientID, suffix := k.splitSessionKey(key)
		if len(suffix) == 0 { // the cursor
			return nil
		}
		versions, err := decodeSubscription(0, value)
		if err == nil && !fn(string(clientID), versions[0].Subscription) {
			return kv.ErrStop
		}
		return err
	})
}
