package tier

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/objectstore"
)

// All objects of a cluster are in one location (a bucket and a prefix), which is recorded before the first upload.
// A node that is configured with another location acts as in an outage of the object store: the node uploads, evicts,
// repairs and deletes nothing, and does not treat an absent object as lost.

// Home is the cluster's record of the objectstore.Store.Location of its objects.
type Home interface {
	// Location returns the record, or "" if there is none. It does not block.
	Location() string
	// Claim records location, unless a location is already recorded. It returns once Location reflects the outcome.
	Claim(ctx context.Context, location string) error
}

// CheckLocation returns an error if the cluster's objects are not in the configured location.
func (b *Bucket) CheckLocation() error {
	if b.cfg.Home == nil {
		return nil
	}
	recorded, configured := b.cfg.Home.Location(), b.cfg.Store.Location()
	if recorded == "" || recorded == configured {
		return nil
	}
	return fmt.Errorf("the cluster's segments are in %s, but object_store.bucket and object_store.prefix name %s; "+
		"change them back, or copy the objects and run `trivium tiered-storage relocate`", recorded, configured)
}

func (b *Bucket) logLocation() {
	err := b.CheckLocation()
	if was := b.misplaced.Swap(err != nil); err != nil && !was {
		b.cfg.Logger.Error().Err(err).
			Msg("refusing to use the object store; readers of remote segments wait, and local copies stay")
	}
}

// claimLocation returns nil if objects may be written to the configured location.
func (b *Bucket) claimLocation(ctx context.Context) error {
	if home := b.cfg.Home; home != nil && home.Location() == "" {
		if err := home.Claim(ctx, b.cfg.Store.Location()); err != nil {
			return fmt.Errorf("record the location of the objects: %w", err)
		}
	}
	return b.CheckLocation()
}

// Absent returns the keys of the replica's live remote segments that the configured location lacks.
func (m *Manager) Absent(ctx context.Context) (keys []string, err error) {
	var live []log.SegmentMeta
	for _, st := range m.replica.Log().Segments() {
		if st.Remote && isLive(st) {
			live = append(live, st.SegmentMeta)
		}
	}
	cfg := &m.bucket.cfg
	return Absent(ctx, cfg.Store, cfg.Cluster, cfg.Former(), m.group, live)
}

// Absent returns the keys of those segments of a data group that a store has neither under the cluster's ID nor under
// one of its former IDs.
func Absent(
	ctx context.Context,
	s objectstore.Store,
	cluster string,
	former []string,
	group uint32,
	list []log.SegmentMeta,
) (keys []string, err error) {
	list = slices.Clone(list)
	for _, id := range append([]string{cluster}, former...) {
		prefix := groupPrefix(id, group)
		sizes := make(map[string]int64)
		err = s.List(ctx, prefix, func(o objectstore.Info) error {
			sizes[o.Key] = o.Size
			return nil
		})
		if err != nil {
			return nil, err
		}

		list = slices.DeleteFunc(list, func(meta log.SegmentMeta) bool { return sizes[prefix+objectName(meta)] == meta.Size })
		if len(list) == 0 {
			break
		}
	}

	for _, meta := range list {
		keys = append(keys, groupPrefix(cluster, group)+objectName(meta))
	}
	return keys, nil
}

// Locate describes the object of a segment's key. If that has not been copied yet, it describes the one under a former
// cluster ID. The error matches objectstore.ErrNotFound if there is neither.
func Locate(ctx context.Context, s objectstore.Store, key string, former []string) (objectstore.Info, error) {
	_, name, _ := strings.Cut(key, "/")
	info, err := s.Stat(ctx, key)
	for _, id := range slices.Backward(former) {
		if errors.Is(err, objectstore.ErrNotFound) {
			info, err = s.Stat(ctx, id+"/"+name)
		}
	}
	return info, err
}
