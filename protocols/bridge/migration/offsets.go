package migration

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// followOffsets copies the offsets of Kafka's groups again and again until ctx ends. It pauses four times as long as a
// copy took, within refreshInterval and requestTimeout, so that copying takes about a fifth of the time at most.
func (src *source) followOffsets(ctx context.Context) {
	for pause := time.Duration(0); wakeup.Sleep(ctx, pause); {
		began := time.Now()
		src.note(groupsPart, src.copyOffsetsOnce(ctx))
		pause = min(max(refreshInterval, 4*time.Since(began)), requestTimeout)
	}
}

func (src *source) copyOffsetsOnce(ctx context.Context) error {
	listing, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	src.mu.Lock()
	unknownCluster := src.unlisted != nil
	src.mu.Unlock()
	if unknownCluster { // another cluster may have taken the address
		return nil
	}

	groups, err := src.kafka.Groups(listing, false)
	if err != nil {
		return err
	}

	src.mu.Lock()
	positions := maps.Clone(src.positions)
	src.mu.Unlock()
	return src.s.copyOffsets(ctx, src.spec.Tenant, groups, func(_ string, c *OffsetCopy) {
		c.Offsets = slices.DeleteFunc(c.Offsets, func(o Offset) bool { return positions[o.Partition] == nil })
		for i, o := range c.Offsets { // a consumer that switches early must skip nothing
			c.Offsets[i].Offset = min(o.Offset, positions[o.Partition].Copied)
		}
	})
}

// copyOffsets stores the offsets that consumer groups have in Kafka. adjust may filter or change the offsets of each
// group before they are stored, and is called concurrently. copyOffsets goes on after a failure, and returns the first
// error.
func (s *Service) copyOffsets(
	ctx context.Context,
	tenant string,
	groups []Group,
	adjust func(group string, c *OffsetCopy),
) (failure error) {
	state := s.cfg.View.State()
	var first sync.Once
	forEach(groups, func(g Group) {
		if g.Share {
			return
		}

		var c OffsetCopy
		for _, o := range g.Offsets {
			name, _ := kafkaname.ToTopic(o.Topic)
			if t, ok := state.Topic(tenant, kernel.Plain, name); ok {
				c.Offsets = append(c.Offsets, Offset{
					Partition: datagroup.Partition{Topic: t.ID, Index: o.Partition},
					Offset:    o.Offset,
					Metadata:  o.Metadata,
				})
			}
		}
		adjust(g.Name, &c)

		err := g.Err
		if len(c.Offsets)+len(c.Replace) > 0 {
			err = errors.Join(err, s.storeGroup(ctx, tenant, g.Name, c))
		}
		if err != nil {
			first.Do(func() { failure = fmt.Errorf("group '%s': %w", g.Name, err) })
		}
	})
	return failure
}
