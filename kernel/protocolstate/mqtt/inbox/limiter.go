package inbox

import (
	"cmp"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

const (
	// The limiter summarizes each list in spans. A span holds at most 1/n of a limit, where n is minSpans, or
	// spansPerFilter times the filters of the session that has the most, if that is more. A list can exceed its share
	// by one span.
	minSpans       = 1024
	spansPerFilter = 16
	// maxCachedSpans bounds the memory for the lists that sessions share.
	maxCachedSpans = 1 << 19
	// The pause after a pass of the limiter is limitRatio times as long as the pass.
	limitRatio = 20
)

// usage is an amount of messages.
type usage struct{ entries, bytes int64 }

func (u usage) plus(v usage) usage { return usage{u.entries + v.entries, u.bytes + v.bytes} }

func (u usage) atLeast(v usage) usage { return usage{max(u.entries, v.entries), max(u.bytes, v.bytes)} }

func (f *filter) usage() usage { return usage{f.entries, f.bytes} }

// exceeds reports whether u is more than a session may keep.
func (c *Config) exceeds(u usage) bool {
	return (c.BacklogBytes > 0 && u.bytes > c.BacklogBytes) || (c.BacklogMessages > 0 && u.entries > c.BacklogMessages)
}

// span summarizes consecutive entries of a list, without the expired ones.
type span struct {
	offset int64 // of the first
	usage
}

// limiter applies the backlog limits to sessions with several filters; the sweeper applies them to each single list. No
// counter tracks the messages of a session, so the limiter reads the stored sessions. It does so only if the lists are
// long enough for a session to exceed a limit. Where it must estimate, it errs in favour of the session.
type limiter struct {
	*inboxSet
	next time.Time

	// These are valid during a pass.
	now           int64
	spansPerLimit int64 // see minSpans
	shared        map[filterKey][]span
	cached        int // spans in shared
}

// run makes a pass over the sessions if one is due.
func (l *limiter) run() error {
	began := time.Now()
	l.mu.Lock()
	due := l.grown && l.widest > 1 && l.cfg.exceeds(l.largest) && !began.Before(l.next)
	l.grown = l.grown && !due
	l.spansPerLimit = int64(max(minSpans, spansPerFilter*l.widest))
	l.mu.Unlock()

	if !due {
		return nil
	}
	l.now = kernel.ExpiryTime(l.cfg.Now().UnixMilli())
	l.shared = make(map[filterKey][]span)
	l.cached = 0
	clientIDs, err := l.candidates()
	for i := 0; i < len(clientIDs) && err == nil; i++ {
		err = l.with(clientIDs[i], l.limit)
	}

	l.shared = nil
	l.next = time.Now().Add(min(limitRatio*time.Since(began), maxCompactPause))
	l.mu.Lock()
	defer l.mu.Unlock()
	l.grown = l.grown || err != nil
	return err
}

// candidates returns the sessions whose unread lists together exceed a limit.
func (l *limiter) candidates() (clientIDs []string, err error) {
	err = l.eachSession(func(s *session) {
		var sum usage
		lists := 0
		l.mu.Lock()
		defer l.mu.Unlock()

		for _, sub := range s.subs {
			if f := l.lists.index.find(keyOf([]byte(sub.route()))); f != nil && f.bytes > 0 && f.storedEnd > s.unread(sub) {
				sum = sum.plus(f.usage())
				lists++
			}
		}
		if lists > 1 && l.cfg.exceeds(sum) {
			clientIDs = append(clientIDs, s.clientID)
		}
	})
	return clientIDs, err
}

// limit discards the oldest messages of a session that are beyond a limit. The caller holds mu, which
// is released meanwhile.
func (l *limiter) limit(s *session) error {
	subs := slices.Clone(s.subs)
	var all []span
	for _, sub := range subs {
		spans, err := l.spansOf(sub.filter)
		if err != nil {
			return err
		}
		byOffset := func(p span, offset int64) int { return cmp.Compare(p.offset, offset) }
		first, _ := slices.BinarySearchFunc(spans, max(sub.floor, s.unread(sub)), byOffset)
		end, _ := slices.BinarySearchFunc(spans, sub.end, byOffset)
		all = append(all, spans[first:max(first, end)]...)
	}
	l.mu.Unlock()

	end := l.cfg.excessEnd(all)
	l.mu.Lock()
	if end == 0 {
		return nil
	}
	return l.dropBefore(s, subs, end)
}

// excessEnd returns the offset before which the messages of spans are beyond a limit, or 0. Spans that
// begin with the same message are taken to be copies for overlapping filters, and count once.
func (c *Config) excessEnd(spans []span) int64 {
	slices.SortFunc(spans, func(a, b span) int { return cmp.Compare(b.offset, a.offset) })
	var newer, current usage
	for i, p := range spans {
		if i > 0 && p.offset != spans[i-1].offset {
			newer = newer.plus(current)
			current = usage{}
		}
		current = current.atLeast(p.usage)
		if c.exceeds(newer.plus(current)) {
			return p.offset + 1
		}
	}
	return 0
}

// spansOf summarizes the blocks of a list. It leaves out the entries that not all subscriptions get.
// The caller holds mu, which is released meanwhile.
func (l *limiter) spansOf(f *filter) ([]span, error) {
	key, shared, allLinked := f.key, f.all > 1, f.linked == f.all
	spans, ok := l.shared[key]
	if ok || f.bytes == 0 {
		return spans, nil
	}

	_, err := l.eachEntry(f, f.first, f.storedEnd, exact, func(e *entry) {
		if e.expired(l.now) || (e.qos0 && !l.cfg.QueueQoS0) || (e.plain && !allLinked) {
			return
		}
		one := usage{1, int64(e.size)}
		if n := len(spans); n > 0 {
			if sum := spans[n-1].plus(one); !l.cfg.exceeds(usage{sum.entries * l.spansPerLimit, sum.bytes * l.spansPerLimit}) {
				spans[n-1].usage = sum
				return
			}
		}
		spans = append(spans, span{e.offset, one})
	})

	if shared && err == nil {
		if l.cached > maxCachedSpans {
			clear(l.shared)
			l.cached = 0
		}
		l.shared[key] = spans
		l.cached += len(spans)
	}
	return spans, err
}

// dropBefore discards the waiting messages of a session before an offset. The caller holds mu, which
// is released meanwhile.
func (l *limiter) dropBefore(s *session, subs []*subscription, end int64) error {
	var expired, excess int64
	for _, sub := range subs {
		_, err := l.eachEntry(sub.filter, s.unread(sub), end, exact, func(e *entry) {
			if s.awaits(l.lists, sub, e) {
				expired += bit(e.expired(l.now))
				excess += bit(!e.expired(l.now))
			}
		})
		if err != nil {
			return err
		}
	}

	if !slices.Equal(subs, s.subs) { // the next pass sees the new ones
		return nil
	}

	for _, d := range s.pending {
		if d.state == released && d.offset < end && s.isKept(&d) {
			excess++
		}
	}

	s.skip(end)
	l.discard(kernel.DiscardExpired, expired, s.clientID)
	l.discard(kernel.DiscardSessionBacklog, excess, s.clientID)
	l.saveSoon(s)
	return nil
}
