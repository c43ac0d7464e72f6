package tier

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/objectstore"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// Any replica may repair an object, because all replicas write the same bytes to its key. An object without an intact
// copy is left as it is, so that its undamaged batches are still served.

// The pause between attempts to repair an object doubles within these limits.
const (
	minRepairDelay = 2 * time.Second
	maxRepairDelay = 5 * time.Minute
)

var errNoCopy = errors.New("no replica or backup has an intact copy")

// damage is a segment whose object or local copy may be damaged.
type damage struct {
	meta    log.SegmentMeta
	cause   error
	lost    *Damage // set once a repair has found no intact copy
	retryAt time.Time
	backoff wakeup.Backoff
}

// suspect schedules a check of a segment.
func (m *Manager) suspect(meta log.SegmentMeta, cause error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.damage[meta.ID] != nil {
		return
	}
	m.damage[meta.ID] = &damage{meta: meta, cause: cause, backoff: wakeup.Backoff{Min: minRepairDelay, Max: maxRepairDelay}}
	m.Wake()
}

func (m *Manager) isDamaged(id uint64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.damage[id] != nil
}

// repairAll checks and repairs some of the suspected segments.
func (m *Manager) repairAll(ctx context.Context, l *log.Log) {
	m.repairing.Lock()
	defer m.repairing.Unlock()

	var due []log.SegmentMeta
	now := m.replica.Now()
	m.mu.Lock()
	for _, d := range m.damage {
		if !now.Before(d.retryAt) && len(due) < transfers {
			due = append(due, d.meta)
		}
	}
	m.mu.Unlock()

	m.each(due, transfers, "failed to repair a remote segment; its readers wait", func(meta log.SegmentMeta) error {
		err := m.repair(ctx, l, meta)
		m.repairEnded(meta, err)
		if errors.Is(err, errNoCopy) {
			return m.noteLoss(ctx, l, meta)
		}
		return err
	})
}

func (m *Manager) repairEnded(meta log.SegmentMeta, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	d := m.damage[meta.ID]
	if err == nil {
		delete(m.damage, meta.ID)
		return
	}
	d.retryAt = m.replica.Now().Add(d.backoff.Next())
}

// repair makes sure that the object of a segment is intact, and that no corrupt local copy is in use.
func (m *Manager) repair(ctx context.Context, l *log.Log, meta log.SegmentMeta) error {
	r, remote := l.RemoteSegment(meta.ID)
	st, _ := l.Segment(meta.ID)
	if !remote || st.SegmentMeta != meta || !isLive(st) {
		return nil
	}

	local := isLocal(st)
	corrupt := local && l.Check(meta.ID) != nil
	err := m.verify(ctx, r)
	if isDamage(err) {
		err = m.replace(ctx, l, r, local && !corrupt)
	}
	if err == nil && st.Evicted {
		err = l.SaveSummary(meta, objectReader{ctx, m.bucket, m.Key(meta)}) // does nothing if the summary is intact
	}
	if err != nil || !corrupt || l.Check(meta.ID) == nil {
		return err
	}
	m.logger.Error().Str("segment", log.SegmentName(meta.ID)).
		Msg("the local copy of a remote segment is corrupt; reading it from the object store instead; check the disk")
	return m.evict(ctx, l, meta)
}

// replace writes a damaged object again from the first intact copy.
func (m *Manager) replace(ctx context.Context, l *log.Log, r log.RemoteSegment, local bool) error {
	switch readOnly := m.bucket.cfg.ReadOnly; {
	case readOnly && local:
		return fmt.Errorf("object %s is damaged or absent, and this node writes no objects", m.Key(r.SegmentMeta))
	case readOnly:
		return errNoCopy
	}

	source := "this replica"
	var err error
	if !local {
		source, err = m.copyObject(ctx, r)
	}
	if errors.Is(err, errNoCopy) && m.replica.FetchFromPeer(ctx, r.ID) == nil {
		source = "another replica"
		local = true
	}
	if local {
		_, err = m.upload(ctx, l, r.SegmentMeta)
	}

	if err != nil {
		return err
	}
	m.bucket.Metrics.Repaired.Add(1)
	m.logger.Warn().Str("object", m.Key(r.SegmentMeta)).Str("from", source).Msg("replaced a damaged or absent object")
	return nil
}

// copyObject replaces an object by a copy in a backup or under a former cluster ID, and returns its key.
func (m *Manager) copyObject(ctx context.Context, r log.RemoteSegment) (source string, err error) {
	cfg := &m.bucket.cfg
	sources := []string{objectstore.BackupFileKey(cfg.Cluster, r.SHA256)}
	for _, former := range cfg.Former() {
		sources = append(sources, groupPrefix(former, m.group)+objectName(r.SegmentMeta),
			objectstore.BackupFileKey(former, r.SHA256))
	}

	for _, source := range sources {
		if err := m.bucket.verify(ctx, source, r); isDamage(err) {
			continue
		} else if err != nil {
			return "", err
		}

		copying, cancel := transferContext(ctx, r.Size)
		err := cfg.Store.Copy(copying, source, m.Key(r.SegmentMeta))
		cancel()
		if err != nil {
			return "", err
		}
		return source, m.verify(ctx, r)
	}
	return "", errNoCopy
}
