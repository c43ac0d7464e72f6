package inbox

import (
	"context"
	"math"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
)

// precision is the number of entries of a list that are examined for a count. The rest is estimated.
type precision int

const (
	estimated precision = blockEntries
	exact     precision = math.MaxInt
)

// Backlogs returns the subscriptions of a session with their message counts.
func (ib *Inboxes) Backlogs(ctx context.Context, n Name) (backlogs []Backlog, err error) {
	err = ib.change(ctx, n, nil, func(set *inboxSet, s *session) error {
		backlogs, err = set.backlogs(ctx, s, s.current(), exact)
		return err
	})
	return backlogs, err
}

// backlogs counts the messages of subscriptions. subs holds the current version of each; see subscription. The caller
// holds mu, which is released meanwhile.
func (set *inboxSet) backlogs(ctx context.Context, s *session, subs []*subscription, p precision) ([]Backlog, error) {
	if len(subs) == 0 {
		return nil, nil
	}

	// The session may change its subscriptions while mu is released.
	subs = slices.Clone(subs)
	set.mu.Unlock()
	err := set.awaitIndex(ctx)

	set.mu.Lock()
	if err != nil {
		return nil, err
	}

	backlogs := make([]Backlog, len(subs))
	byNumber := make(map[int32]int, len(subs))
	for i, sub := range subs {
		backlogs[i].Subscription = sub.Subscription
		byNumber[sub.Number] = i
	}

	for _, d := range s.pending {
		switch i, ok := byNumber[d.number]; {
		case !ok || d.state == settled || d.spare:
		case d.state != released:
			backlogs[i].Unacked++
		case s.isKept(&d):
			backlogs[i].Ready++
		}
	}

	for i, sub := range subs {
		// countUnread releases mu, so the loop needs its own copy of the versions.
		for _, version := range slices.Clone(s.versions(sub.Number)) {
			all, plain, err := set.countUnread(s, version, p)
			if err != nil {
				return nil, err
			}
			backlogs[i].Ready += all
			backlogs[i].unreadPlain += plain
		}
	}
	return backlogs, nil
}

// countUnread counts the entries that a version of a subscription has yet to deliver, and how many of them have
// entry.plain set. The caller holds mu, which is released meanwhile.
func (set *inboxSet) countUnread(s *session, version *subscription, p precision) (all, plain int64, err error) {
	var examined int64
	next, err := set.eachEntry(version.filter, s.unread(version), min(version.filter.end, version.end), p, func(e *entry) {
		examined++
		if s.awaits(set.lists, version, e) {
			all++
			plain += bit(e.plain)
		}
	})

	if err == nil && examined >= int64(p) { // the rest is taken to be like the sample
		rest := max(set.lists.estimateEntries(version.filter, next)-set.lists.estimateEntries(version.filter, version.end), 0)
		all += rest * all / examined
		plain += rest * plain / examined
	}
	return all, plain, err
}

// eachEntry calls fn for the entries of a list from offset up to end. After p entries, it stops at the end of the
// block. It returns the offset at which to continue. The caller holds mu, which is released meanwhile, but not during
// fn.
func (set *inboxSet) eachEntry(f *filter, offset, end int64, p precision, fn func(*entry)) (next int64, err error) {
	for n := 0; offset < end && n < int(p); {
		entries, err := set.readList(f, offset)
		if len(entries) == 0 || err != nil {
			return end, err
		}
		offset = entries[len(entries)-1].offset + 1
		entries = below(entries, end)
		for i := range entries {
			fn(&entries[i])
		}
		n += len(entries)
	}
	return offset, nil
}

// awaits reports whether an entry that the cursor has not passed is still to be delivered.
func (s *session) awaits(l *lists, sub *subscription, e *entry) bool {
	return s.receives(l, sub, e) && s.find(position{e.offset, sub.Number}) == nil
}

// Purge discards the messages of a session that were not delivered, and returns their number.
func (ib *Inboxes) Purge(ctx context.Context, n Name) (purged int64, err error) {
	err = ib.change(ctx, n, nil, func(set *inboxSet, s *session) error {
		end := set.end()
		backlogs, err := set.backlogs(ctx, s, s.current(), exact)
		if err == nil {
			err = set.writable()
		}
		if err != nil {
			return err
		}

		for _, backlog := range backlogs {
			purged += backlog.Ready
		}
		s.skip(end)
		set.discard(kernel.DiscardPurged, purged, s.clientID)
		return set.commit([]kernel.KV{set.raiseFloorsAndEncode(s)}, nil)
	})
	return purged, err
}
