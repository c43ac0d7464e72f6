package migration

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
)

// followOffsets copies the offsets of Kafka's groups until ctx ends. It takes at most a fifth of the time.
func (src *source) followOffsets(ctx context.Context) {
	for pause := time.Duration(0); kernel.Sleep(ctx, pause); {
		began := time.Now()
		src.note("consumer groups", src.copyOffsetsOnce(ctx))
		pause = min(max(refreshInterval, 4*time.Since(began)), requestTimeout)
	}
}

func (src *source) copyOffsetsOnce(ctx context.Context) error {
	listing, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	groups, err := src.kafka.Groups(listing, false)
	if err != nil {
		return err
	}

	src.mu.Lock()
	positions := maps.Clone(src.positions)
	src.mu.Unlock()
	return src.s.copyOffsets(ctx, src.spec.Tenant, groups, positions, false)
}

// copyOffsets stores the offsets that groups have in the partitions with a position. An offset beyond the
// position is lowered to it, so that a consumer which switches early skips nothing. It goes on after a
// failure, and returns the first one.
func (s *Service) copyOffsets(ctx context.Context, tenant string, groups []Group, positions map[datagroup.Partition]*position, finished bool) (failure error) {
	state := s.cfg.View.State()
	var first sync.Once
	forEach(groups, func(g Group) {
		var offsets []Offset
		for _, o := range g.Offsets {
			name, _ := kafkaname.ToTopic(o.Topic)
			t, ok := state.Topic(tenant, kernel.Plain, name)
			if !ok {
				continue
			}
			id := datagroup.Partition{Topic: t.ID, Index: o.Partition}
			if at := positions[id]; at != nil {
				offsets = append(offsets, Offset{id, min(o.Offset, at.Copied), o.Metadata})
			}
		}

		err := g.Err
		if len(offsets) > 0 {
			err = errors.Join(err, s.cfg.CopyOffsets(ctx, tenant, g.Name, offsets, finished))
		}
		if err != nil {
			first.Do(func() { failure = fmt.Errorf("group '%s': %w", g.Name, err) })
		}
	})
	return failure
}
