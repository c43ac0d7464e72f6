package session

import (
	"errors"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/kernel/session/sessionpb"
)

const (
	// backlogCheckInterval is the longest time between checks of session backlogs.
	backlogCheckInterval = 30 * time.Second
	// backlogMarks is the number of time marks kept within the age limit.
	backlogMarks = 64
)

// limitBacklogs enforces the size and age limits on session backlogs by dropping the oldest
// messages. Sessions share one stored copy, so a backlog is the part of the topic after the
// session's position. A periodic sweep keeps this work off the publish path.
func (m *manager) limitBacklogs() {
	topics := make(map[kernel.TopicID][]store.ShareGroupInfo)
	for _, g := range m.store.ShareGroups() {
		if !g.Spec.Address.IsSession() {
			continue
		}
		if ready, _, _, _, _ := m.store.Stats(g.ID); ready > 0 {
			topics[g.Spec.Topic] = append(topics[g.Spec.Topic], g)
		}
	}
	var puts []kernel.KV
	marks := make(map[kernel.TopicID]*sessionpb.Marks)
	err := m.store.Iterate([]byte(marksPrefix), func(key, value []byte) error {
		id := kernelpb.TopicID(key[len(marksPrefix):])
		if topics[id] == nil {
			puts = append(puts, kernel.KV{Key: marksKey(id)})
			return nil
		}
		marks[id] = &sessionpb.Marks{}
		return decode(key, value, marks[id])
	})
	for id, groups := range topics {
		put, failed := m.limitBacklog(id, groups, marks[id].GetMarks())
		puts, err = append(puts, put...), errors.Join(err, failed)
	}
	for batch := range slices.Chunk(puts, 1024) {
		err = errors.Join(err, m.leader.Put(m.ctx, batch))
	}
	if err != nil && m.ctx.Err() == nil {
		m.cfg.Logger.Warn().Err(err).Msg("failed to enforce session backlog limits; will retry")
	}
}

// limitBacklog applies the limits to the backlogs on one topic, and returns the write that
// updates its time marks, if they change.
func (m *manager) limitBacklog(id kernel.TopicID, groups []store.ShareGroupInfo, stored []*sessionpb.Marks_Mark) ([]kernel.KV, error) {
	now, age := m.cfg.Now().UnixMilli(), m.cfg.Limits.BacklogAge.Milliseconds()
	cuts, err := m.store.SizeOffsets(id, m.cfg.Limits.BacklogBytes)
	if cuts == nil {
		cuts = make(map[store.PartitionID]int64)
	}
	marks := stored
	for ; len(marks) > 0 && now-marks[0].At >= age; marks = marks[1:] {
		for part, end := range marks[0].Ends {
			cuts[store.PartitionID(part)] = max(cuts[store.PartitionID(part)], end)
		}
	}
	if len(cuts) > 0 {
		err = errors.Join(err, forEach(groups, func(_ int, g store.ShareGroupInfo) error { return m.trim(g, cuts) }))
	}
	if n := len(marks); n > 0 && now-marks[n-1].At < age/backlogMarks && n == len(stored) {
		return nil, err
	}
	mark := &sessionpb.Marks_Mark{At: now, Ends: make(map[uint64]int64)}
	for part, end := range m.store.Ends(id) {
		mark.Ends[uint64(part)] = end
	}
	return []kernel.KV{encode(marksKey(id), &sessionpb.Marks{Marks: append(marks, mark)})}, err
}

// logExpiredBacklog logs the messages that an expired session has not received. The store counts
// them when it deletes the session's groups.
func (r *record) logExpiredBacklog() {
	if r.Expiry == 0 { // the client asked for the session to end with its connection
		return
	}
	subs, _ := r.subscriptions() // remove reports the error
	state := r.m.cfg.View.State()
	var messages int64
	for _, sub := range r.shareGroups(subs) {
		addr := sub.Address
		topic, ok := state.Topic(addr.Tenant, addr.Kind, addr.Topic)
		if !ok || !addr.IsSession() {
			continue
		}
		if g, ok := r.m.store.ShareGroupByName(topic.ID, addr.Group); ok {
			ready, held, _, _, _ := r.m.store.Stats(g.ID)
			messages += ready + held
		}
	}
	if messages > 0 {
		r.m.limitLog.Warn().Str("vhost", r.tenant).Str("session", r.clientID).Int64("messages", messages).
			Msg("deleted an expired MQTT session and discarded its messages")
	}
}

// trim drops a session's messages below the given offsets.
func (m *manager) trim(g store.ShareGroupInfo, cuts map[store.PartitionID]int64) error {
	n, err := m.store.PurgeBelow(m.ctx, g.ID, cuts)
	if kernel.CodeOf(err) == kernel.CodeNotFound {
		return nil // the session was just deleted
	}
	if n > 0 && err == nil {
		m.cfg.Discards.Add(kernel.DiscardSessionBacklog, n, g.Spec.Address.DiscardSource())
	}
	return err
}
