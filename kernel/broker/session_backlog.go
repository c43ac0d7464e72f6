package broker

import (
	"errors"
	"fmt"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/kernel/session"
)

const (
	// backlogCheckInterval is the longest time between checks of session backlogs.
	backlogCheckInterval = 30 * time.Second
	// backlogMarks is the number of time marks kept within the age limit.
	backlogMarks = 64
)

// backlogs enforces the size and age limits on session backlogs by dropping the oldest
// messages. Sessions share one stored copy, so a backlog is the part of the topic after
// the session's position. A periodic sweep keeps this work off the publish path. Only
// the timer goroutine uses it.
type backlogs struct {
	b     *Broker
	marks map[kernel.TopicID][]session.Mark // oldest first
}

// load reads the persisted time marks.
func (s *backlogs) load() error {
	s.marks = make(map[kernel.TopicID][]session.Mark)
	return s.b.durable.Iterate(session.MarksPrefix(), func(key, value []byte) error {
		id, err := session.ParseMarksKey(key)
		if err != nil {
			return err
		}
		if s.marks[id], err = session.ReadMarks(value); err != nil {
			return fmt.Errorf("topic %s: %w", id, err)
		}
		return nil
	})
}

func (s *backlogs) start() {
	s.b.after(min(backlogCheckInterval, s.b.limits.BacklogAge/backlogMarks), func() {
		s.sweep()
		if s.b.ctx.Err() == nil {
			s.start()
		}
	})
}

// sweep enforces the limits on all backlogs.
func (s *backlogs) sweep() {
	topics := make(map[kernel.TopicID][]*group)
	for _, t := range s.b.tenants.load() {
		t.mu.Lock()
		for addr, g := range t.groups {
			if addr.IsSession() && g.dataGroup == s.b.durable {
				topics[g.spec.Topic] = append(topics[g.spec.Topic], g)
			}
		}
		t.mu.Unlock()
	}
	var saved []placement.KV
	for id, groups := range topics {
		kv, err := s.enforce(id, groups)
		if err != nil && s.b.ctx.Err() == nil {
			s.b.log.Warn().Err(err).Stringer("topic", id).Msg("failed to enforce session backlog limits; will retry")
		}
		saved = append(saved, kv...)
	}
	for id := range s.marks {
		if topics[id] == nil {
			saved = append(saved, s.unmark(id))
		}
	}
	if len(saved) == 0 {
		return
	}
	ctx, cancel := s.b.changeContext()
	defer cancel()
	if err := s.b.durable.Put(ctx, saved); err != nil && s.b.ctx.Err() == nil {
		s.b.log.Warn().Err(err).Msg("failed to persist session backlog ages; messages may expire late after a restart")
	}
}

// enforce applies the limits to the backlogs on one topic.
func (s *backlogs) enforce(id kernel.TopicID, groups []*group) ([]placement.KV, error) {
	waits := false
	for _, g := range groups {
		ready, _, _, _, _ := s.b.durable.Stats(g.id)
		waits = waits || ready > 0
	}
	if !waits {
		if s.marks[id] == nil {
			return nil, nil
		}
		return []placement.KV{s.unmark(id)}, nil
	}
	now, age := s.b.now(), s.b.limits.BacklogAge
	cuts, err := s.b.durable.SizeOffsets(id, s.b.limits.BacklogBytes)
	if cuts == nil {
		cuts = make(map[placement.PartitionID]int64)
	}
	marks := s.marks[id]
	for len(marks) > 0 && now.Sub(marks[0].At) >= age {
		for part, end := range marks[0].Ends {
			cuts[placement.PartitionID(part)] = max(cuts[placement.PartitionID(part)], end)
		}
		marks = marks[1:]
	}
	for _, g := range groups {
		if len(cuts) > 0 {
			err = errors.Join(err, s.trim(g, cuts))
		}
	}
	if n := len(marks); n > 0 && now.Sub(marks[n-1].At) < age/backlogMarks && n == len(s.marks[id]) {
		return nil, err
	}
	ends := make(map[uint64]int64)
	for part, end := range s.b.durable.Ends(id) {
		ends[uint64(part)] = end
	}
	s.marks[id] = append(marks[:len(marks):len(marks)], session.Mark{At: now, Ends: ends})
	return []placement.KV{{Key: session.MarksKey(id), Value: session.AppendMarks(nil, s.marks[id])}}, err
}

// trim drops a session's messages below the given offsets.
func (s *backlogs) trim(g *group, cuts map[placement.PartitionID]int64) error {
	ctx, cancel := s.b.changeContext()
	defer cancel()
	n, err := s.b.durable.PurgeBelow(ctx, g.id, cuts)
	if kernel.CodeOf(err) == kernel.CodeNotFound && err != nil {
		return nil // the session was just deleted
	}
	if n == 0 || err != nil {
		return err
	}
	s.b.node.Discards.Add(kernel.DiscardSessionBacklog, n, g.spec.Address.DiscardSource())
	return nil
}

func (s *backlogs) unmark(id kernel.TopicID) placement.KV {
	delete(s.marks, id)
	return placement.KV{Key: session.MarksKey(id)}
}
