package consumergroup

import (
	"context"
	"fmt"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
)

// LowerOffsets moves each committed offset that is beyond the end of its partition to that end, in all tenants.
//
// A recovery can keep a commit and lose the records before it, because the two are in different data groups. New records
// then reuse the lost offsets, and the consumer group would skip them. No client may commit or append during the call.
// It stops at the first error, and can be repeated.
func (s *Service) LowerOffsets(ctx context.Context, logs *datagroup.Client) error {
	var tenants []string
	s.cfg.View.State().Tenants(func(t *kernel.Tenant) { tenants = append(tenants, t.Name) })

	for _, tenant := range tenants {
		groups, err := s.ListOffsets(ctx, tenant)
		if err != nil {
			return err
		}
		for _, g := range groups {
			if err := s.lowerGroup(ctx, logs, tenant, g); err != nil {
				return fmt.Errorf("group %q of tenant %q: %w", g.Name, tenant, err)
			}
		}
	}
	return nil
}

func (s *Service) lowerGroup(ctx context.Context, logs *datagroup.Client, tenant string, g Group) error {
	state := s.cfg.View.State()
	var checked []Offset
	var queries []datagroup.LogQuery
	for _, o := range g.Offsets {
		t, ok := state.TopicByID(o.Topic)
		if !ok || o.Partition >= t.Partitions || t.Migrating() { // a migration copies the same records again
			continue
		}
		if at := t.LocationOf(o.Partition); !at.IsProcess() {
			checked = append(checked, o)
			queries = append(queries, datagroup.LogQuery{Location: at, Topic: o.Topic, Index: o.Partition, Point: datagroup.LogEnd})
		}
	}

	var lowered []Offset
	for i, end := range logs.Offsets(ctx, state.Revision(), queries) {
		if end.Err != nil && kernel.CodeOf(end.Err) != kernel.CodeNotFound {
			return end.Err
		}
		if o := checked[i]; end.Err == nil && o.Offset > end.Offset {
			o.Offset = end.Offset
			o.LeaderEpoch = -1
			lowered = append(lowered, o)
		}
	}
	if len(lowered) == 0 {
		return nil
	}

	s.cfg.Logger.Warn().Str("vhost", tenant).Str("group", g.Name).Int("partitions", len(lowered)).
		Msg("a recovery has lost records that a consumer group had read; lowering its offsets to the ends of their partitions")
	return s.Reset(ctx, tenant, g.Name, lowered)
}
