package standby

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/node"
	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/tier"
)

const (
	// listTime is how long a promotion waits for the object store. After a disaster, the store may be gone.
	listTime = 10 * time.Second
	// maxNamedObjects limits the objects in a report.
	maxNamedObjects = 20
)

// checkBucket returns an error if the cluster has objects that the node is not configured to read.
func checkBucket(n *node.Node) error {
	location, tiered := n.Catalog.State().Value(catalog.ObjectLocationKey)
	if tiered && string(location) != n.ObjectLocation() {
		return fmt.Errorf(
			"the cluster keeps segments in %s, but the standby's object_store.bucket and object_store.prefix differ",
			location,
		)
	}
	return nil
}

// missingObjects names the objects that a whole state needs and the bucket lacks. It returns "" if there are none.
func (s *Standby) missingObjects(ctx context.Context, n *node.Node, whole wholeState) string {
	if _, tiered := n.Catalog.State().Value(catalog.ObjectLocationKey); !tiered {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, listTime)
	defer cancel()

	keys, err := s.absentKeys(ctx, n, whole)
	if err != nil {
		return fmt.Sprintf("failed to check the objects of tiered storage, whose readers would wait: %v\n", err)
	}
	if len(keys) == 0 {
		return ""
	}
	return fmt.Sprintf("objects of tiered storage are missing (%d), and their messages may be lost:\n  %s\n",
		len(keys), strings.Join(keys[:min(len(keys), maxNamedObjects)], "\n  "))
}

func (s *Standby) absentKeys(ctx context.Context, n *node.Node, whole wholeState) (all []string, err error) {
	if err := checkBucket(n); err != nil {
		return nil, err
	}

	if !whole.saved {
		for _, r := range n.Replicas() {
			keys, err := r.Store.AbsentObjects(ctx)
			if err != nil {
				return nil, err
			}
			all = append(all, keys...)
		}
		return all, nil
	}

	evicted, err := s.dir.evicted(whole)
	for group, segments := range evicted {
		keys, err := tier.Absent(ctx, s.cfg.Node.ObjectStore, n.ClusterID(), group, segments)
		if err != nil {
			return nil, err
		}
		all = append(all, keys...)
	}
	return all, err
}

// evicted returns the segments of a closed whole state that have no local file, by data group.
func (d directory) evicted(whole wholeState) (map[uint32][]log.SegmentMeta, error) {
	if whole.saved {
		d = d.saved()
	}

	groups := map[uint32][]log.SegmentMeta{}
	for _, at := range whole.cut.Positions[1:] { // the first is the catalog's
		segments, err := store.EvictedSegments(d.fs, d.file(datadir.GroupDir(at.Group)))
		if err != nil {
			return nil, err
		}
		if len(segments) > 0 {
			groups[at.Group] = segments
		}
	}
	return groups, nil
}

// uncheckedObjects returns a warning if a stopped standby depends on objects, and otherwise "". Only the running standby
// has the settings of the bucket.
func (d directory) uncheckedObjects(whole wholeState) string {
	if whole.cut == nil {
		return ""
	}
	if evicted, _ := d.evicted(whole); len(evicted) == 0 { // the promotion reports a corrupt checkpoint
		return ""
	}
	return "some segments have no local file, and a standby that does not run cannot check that the bucket has them\n"
}
