package node

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
)

// Checksums reads all replicated data of this node and returns the checksums of the catalog
// and, for each replica, of its tables and KV state and of each partition. Replicas that
// applied the same entries have equal checksums.
func (n *Node) Checksums(ctx context.Context) ([]kernel.ReplicaChecksum, error) {
	index, sum, err := n.Catalog.Checksum()
	if err != nil {
		return nil, err
	}

	out := []kernel.ReplicaChecksum{{Catalog: true, Index: index, Records: sum}}
	var topics []*kernel.Topic
	n.Catalog.State().Topics(func(t *kernel.Topic) { topics = append(topics, t) })
	slices.SortFunc(topics, func(a, b *kernel.Topic) int {
		return cmp.Or(cmp.Compare(a.Tenant, b.Tenant), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name))
	})

	for _, r := range n.Replicas() {
		state, err := r.Store.StateChecksum(ctx)
		if err != nil {
			return nil, err
		}

		out = append(out, checksumOf(r.ID, &kernel.Topic{}, 0, state))
		for _, t := range topics {
			if !t.StoredAt(kernel.Location{Group: r.ID}) {
				continue
			}
			for _, id := range slices.Sorted(maps.Keys(r.Store.Ends(t.ID))) {
				c, err := r.Store.Checksum(ctx, id)
				if kernel.CodeOf(err) == kernel.CodeNotFound {
					continue // dropped meanwhile
				}
				if err != nil {
					return nil, err
				}
				out = append(out, checksumOf(r.ID, t, id, c))
			}
		}
	}
	return out, nil
}

func checksumOf(group uint32, t *kernel.Topic, id store.PartitionID, c store.Checksum) kernel.ReplicaChecksum {
	return kernel.ReplicaChecksum{
		Group:     group,
		Tenant:    t.Tenant,
		Topic:     t.Name,
		Kind:      t.Kind,
		Partition: uint64(id),
		Index:     c.Index,
		Start:     c.Start,
		End:       c.End,
		Records:   c.Records,
		Windows:   c.Windows,
	}
}
