package tier

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/storage/log"
)

// CopyTo gives another data group, which is being split off, its own objects of remote segments. The two
// groups then delete and repair their objects independently. The store makes the copies.
func (m *Manager) CopyTo(ctx context.Context, group uint32, segments []log.SegmentMeta) error {
	if err := m.bucket.Outage(); err != nil && len(segments) > 0 {
		return err
	}
	store := m.bucket.cfg.Store
	workers, ctx := errgroup.WithContext(ctx)
	workers.SetLimit(transfers)
	for _, meta := range segments {
		workers.Go(func() error {
			ctx, cancel := transferContext(ctx, meta.Size)
			defer cancel()
			key := groupPrefix(m.bucket.cfg.Cluster, group) + objectName(meta)
			if info, err := store.Stat(ctx, key); err == nil && info.Size == meta.Size {
				return nil
			}
			// The new group repairs an absent object or reports its loss, as this one would.
			if err := store.Copy(ctx, m.Key(meta), key); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("copy %s: %w", m.Key(meta), err)
			}
			return nil
		})
	}
	return workers.Wait()
}
