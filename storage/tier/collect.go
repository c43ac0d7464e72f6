package tier

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/objectstore"
)

// The leader deletes an object only after it has committed a command in its term, and has then seen that its log does
// not refer to the segment. A dead segment never becomes live again and its key is never reused, so the deletion is
// safe however late it reaches the store.

const (
	// orphanAge is how long an orphan is kept. An orphan is an object that the log does not record, such as the upload
	// of a leader that failed before its command. The time counts from when this replica first finds the object
	// unrecorded, because a recovery that rolls the log back makes orphans of old objects.
	orphanAge = 24 * time.Hour
	// auditEvery is the interval at which the leader compares the store's listing with the log.
	auditEvery = time.Hour
	// auditRetry is the pause after a failed listing.
	auditRetry = time.Minute
	// storeTimeout limits a listing or a round of deletions.
	storeTimeout = 5 * time.Minute
	// maxDeleted is the most objects that one command deletes.
	maxDeleted = 256
)

// collector is the leader's state for deleting objects.
type collector struct {
	term      uint64
	dead      map[uint64]time.Time // when each remote segment was first seen without a reference
	orphans   []garbage
	nextAudit time.Time
	// unrecorded holds, by key, when each object was first seen without a record in the log. It is kept across terms.
	unrecorded map[string]time.Time
}

// garbage is an object to delete.
type garbage struct {
	id  uint64
	key string
}

// unreferenced removes from list the objects whose segments the log refers to. current is false if the
// log has been replaced.
func (m *Manager) unreferenced(l *log.Log, list []garbage) (_ []garbage, current bool) {
	m.replica.Lock()
	defer m.replica.Unlock()
	return slices.DeleteFunc(list, func(g garbage) bool { return l.Refers(g.id) }), m.replica.Log() == l
}

// collect deletes the objects that are due, and audits the store from time to time.
func (m *Manager) collect(ctx context.Context, l *log.Log, term uint64) error {
	c := &m.collector
	// Another leader may have referred to the objects in between, so their delays begin again in a new term.
	if c.term != term {
		*c = collector{term: term, unrecorded: c.unrecorded}
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()

	now := m.replica.Now()
	var auditErr error
	if !now.Before(c.nextAudit) {
		c.nextAudit = now.Add(auditEvery)
		if auditErr = m.audit(ctx, l); auditErr != nil {
			c.nextAudit = now.Add(auditRetry)
		}
	}

	var unlisted []garbage
	for _, r := range l.UnlistedRemote() {
		unlisted = append(unlisted, garbage{r.ID, m.Key(r.SegmentMeta)})
	}
	unlisted, _ = m.unreferenced(l, unlisted)

	// The map is rebuilt in each pass, so an object that is referred to again loses the time that it has
	// waited.
	dead := make(map[uint64]time.Time)
	var due []garbage
	for _, g := range unlisted {
		since, ok := c.dead[g.id]
		if !ok {
			since = now
		}
		dead[g.id] = since
		if now.Sub(since) >= m.bucket.cfg.DeleteDelay && len(due) < maxDeleted {
			due = append(due, g)
		}
	}

	c.dead = dead
	// The orphans have waited in audit already. They fill what is left of this pass's limit.
	n := min(len(c.orphans), maxDeleted-len(due))
	due = append(due, c.orphans[:n]...)
	c.orphans = c.orphans[n:]
	return errors.Join(auditErr, m.deleteObjects(ctx, l, term, due))
}

// deleteObjects commits the deletion of objects and carries it out. Objects that remain after an error become orphans,
// which a later pass deletes.
func (m *Manager) deleteObjects(ctx context.Context, l *log.Log, term uint64, list []garbage) error {
	if len(list) == 0 {
		return nil
	}

	ids := make([]uint64, len(list))
	for i, g := range list {
		ids[i] = g.id
	}

	if err := m.replica.ForgetRemote(ctx, term, ids); err != nil {
		return err
	}
	list, current := m.unreferenced(l, list)
	if !current {
		return ErrNotLeader
	}

	for i, g := range list {
		if err := m.bucket.cfg.Store.Delete(ctx, g.key); err != nil {
			m.collector.orphans = append(m.collector.orphans, list[i:]...)
			return err
		}
		m.bucket.Metrics.Deleted.Add(1)
	}
	return nil
}

// audit lists the objects of the data group. It finds the orphans, and the remote segments whose
// objects are absent or have the wrong size.
func (m *Manager) audit(ctx context.Context, l *log.Log) error {
	// The expected objects are read before the listing. Otherwise a segment that is uploaded and recorded
	// during the listing would look absent.
	expected := make(map[string]log.SegmentMeta)
	recorded := make(map[uint64]bool)
	for _, r := range l.RemoteSegments() {
		expected[m.Key(r.SegmentMeta)] = r.SegmentMeta
		recorded[r.ID] = true
	}

	var orphans []garbage
	now := m.replica.Now()
	unrecorded := make(map[string]time.Time)
	found := 0
	err := m.bucket.cfg.Store.List(ctx, m.prefix, func(o objectstore.Info) error {
		if meta, ok := expected[o.Key]; ok && meta.Size == o.Size {
			delete(expected, o.Key)
		}
		id, ok := parseObjectName(strings.TrimPrefix(o.Key, m.prefix))
		if !ok || recorded[id] {
			return nil
		}

		since, known := m.collector.unrecorded[o.Key]
		if !known {
			since = now
			found++
		}

		unrecorded[o.Key] = since
		// An unrecorded object may be an upload whose command is still to come, so a recent object stays.
		if now.Sub(since) >= orphanAge && now.Sub(o.Modified) >= orphanAge {
			orphans = append(orphans, garbage{id, o.Key})
		}
		return nil
	})
	if err != nil {
		return err
	}

	if found > 0 {
		m.logger.Warn().Int("objects", found).Str("folder", m.prefix).Stringer("after", orphanAge).
			Msg("found objects that the log does not record, such as interrupted uploads; they will be deleted")
	}
	m.collector.unrecorded = unrecorded
	m.collector.orphans, _ = m.unreferenced(l, orphans)
	// The listing only raises a suspicion. Each of these segments gets a check of its own.
	for _, meta := range expected {
		m.suspect(meta, errors.New("the store does not list the object with its size"))
	}
	return nil
}
