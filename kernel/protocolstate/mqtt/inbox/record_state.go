package inbox

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/sharegroup"
)

// NamesOf returns the topic names of a record of an inbox. They alias the record.
func NamesOf(v *kernel.View) []kernel.InboxName {
	value, _ := v.Header(kernel.InboxHeader)
	return decodeNames(nil, value, v.Key)
}

// RecordState returns the state of the record at an offset for a session's subscription to filter, which must match the
// record. The result is empty if there is no such subscription, or if the subscription is newer than the record. A
// record that the session will not get counts as settled.
func (ib *Inboxes) RecordState(
	ctx context.Context,
	n Name,
	filter string,
	offset int64,
) (state sharegroup.RecordState, err error) {
	err = ib.change(ctx, n, nil, func(set *inboxSet, s *session) error {
		set.mu.Unlock()
		err := set.awaitIndex(ctx)
		set.mu.Lock()
		sub := s.finder(1)(filter)
		if err != nil || sub == nil {
			return err
		}
		if version := s.versionAt(position{offset, sub.Number}); version != nil {
			state, err = set.recordState(s, version, offset)
		}
		return err
	})
	return state, err
}

// recordState is RecordState for a version of a subscription. The caller holds mu, which is released meanwhile.
func (set *inboxSet) recordState(s *session, sub *subscription, offset int64) (sharegroup.RecordState, error) {
	awaited := false
	_, err := set.eachEntry(sub.filter, offset, offset+1, exact, func(e *entry) {
		awaited = offset >= s.unread(sub) && s.awaits(set.lists, sub, e)
	})
	d := s.find(position{offset, sub.Number})
	switch {
	case awaited, d != nil && d.state == released && offset >= sub.filter.first:
		return sharegroup.RecordReady, err
	case d != nil && (d.state == held || d.state == bound):
		return sharegroup.RecordUnacked, err
	}
	return sharegroup.RecordSettled, err
}
