package tier

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/objectstore"
)

// CopyTo gives another data group, which is being split off, its own objects of remote segments. The two
// groups then delete and repair their objects independently. The store makes the copies.
func (m *Manager) CopyTo(ctx context.Context, group uint32, segments []log.SegmentMeta) error {
	if err := m.bucket.Outage(); err != nil && len(segments) > 0 {
		return err
	}
	workers, ctx := errgroup.WithContext(ctx)
	workers.SetLimit(transfers)
	for _, meta := range segments {
		workers.Go(func() error {
			ctx, cancel := transferContext(ctx, meta.Size)
			defer cancel()
			return m.copyTo(ctx, group, meta)
		})
	}
	return workers.Wait()
}

// copyTo copies one object, which may so far exist only under a former cluster ID. A missing object is not an error:
// the new group repairs the object or reports its loss, as this group would.
func (m *Manager) copyTo(ctx context.Context, group uint32, meta log.SegmentMeta) error {
	cfg := &m.bucket.cfg
	key := groupPrefix(cfg.Cluster, group) + objectName(meta)
	if info, err := cfg.Store.Stat(ctx, key); err == nil && info.Size == meta.Size {
		return nil
	}

	for _, cluster := range append([]string{cfg.Cluster}, cfg.Former()...) {
		source := groupPrefix(cluster, m.group) + objectName(meta)
		switch err := cfg.Store.Copy(ctx, source, key); {
		case err == nil:
			return nil
		case !errors.Is(err, objectstore.ErrNotFound):
			return fmt.Errorf("copy %s: %w", source, err)
		}
	}
	return nil
}

// DeleteCopies deletes what CopyTo has copied for a group that will never exist.
func (m *Manager) DeleteCopies(ctx context.Context, group uint32) error {
	cfg := &m.bucket.cfg
	var keys []string
	err := cfg.Store.List(ctx, groupPrefix(cfg.Cluster, group), func(o objectstore.Info) error {
		keys = append(keys, o.Key)
		return nil
	})

	for _, key := range keys {
		if err == nil {
			err = cfg.Store.Delete(ctx, key)
		}
	}
	return err
}
