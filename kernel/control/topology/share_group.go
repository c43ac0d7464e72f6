package topology

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// Kafka names a share group by a group ID and a topic (KIP-932). That is the group at $share/<group>/<topic>, and so
// the queue's own group if both names are equal. A group that Kafka creates is not an owner (it does not keep records
// from being deleted) and lasts until it is deleted; declaring it as a queue makes it an ordinary one.
//
// Under RabbitMQ-style permission patterns, all methods in this file require read permission on the group ID, on the
// group's queue name and on the topic. Moving or deleting a group also requires configure on its queue name. An ACL on
// the group ID replaces the permissions on the queue name, unless the group is a queue's own.

// What a request does with a share group.
var (
	describing = access.GroupUse{Group: kernel.OpDescribe, Topic: kernel.OpDescribe}
	consuming  = access.GroupUse{Group: kernel.OpRead, Topic: kernel.OpRead}
	rewinding  = access.GroupUse{Group: kernel.OpRead, Topic: kernel.OpRead, Queue: kernel.OpAlter}
	// The next consumer of a deleted group creates it at another position.
	deleting = access.GroupUse{Group: kernel.OpDelete, Topic: kernel.OpDescribe, Queue: kernel.OpDelete}
)

// maxKafkaShareGroups limits the groups on a topic to which Kafka may add another.
const maxKafkaShareGroups = 1000

// ShareGroupSpec names a share group and holds the settings for creating it.
type ShareGroupSpec struct {
	Group string
	Topic kernel.TopicID
	// Start is the initial position of a new group.
	Start kernel.Position
	// MaxDeliveries is the delivery limit, at least 1. It also updates an existing group
	// that Kafka created, unless that was declared as a queue.
	MaxDeliveries int
	// Arguments sets delayed retry and order by key for such a group. Values are strings or int64.
	Arguments []kernel.Argument
}

// checkShareGroupID validates a group ID and checks the permission on it.
func (c *Client) checkShareGroupID(use access.GroupUse, name string) error {
	if err := kernel.CheckName(KindGroup, name); err != nil {
		return err
	}
	if (kernel.ShareGroupAddress{Group: name}).IsPrivate() {
		return kernel.Errorf(kernel.CodeInvalidName, KindGroup, name, "group name '%s' is reserved", name)
	}
	return c.refusal(c.Checker().Operation(use.Group, KindGroup, name))
}

// shareGroupAddress authorizes a group on a topic and returns its address. If an MQTT shared
// subscription created the group first, it reads the kernel.Linked topic of the same name.
func (c *Client) shareGroupAddress(
	s *catalog.State,
	use access.GroupUse,
	name string,
	id kernel.TopicID,
) (kernel.ShareGroupAddress, error) {
	addr, err := c.checkShareGroup(s, use, name, id)
	return addr, c.denied(err)
}

// checkShareGroup does the work of shareGroupAddress without logging or counting a denial, which suits listings.
func (c *Client) checkShareGroup(
	s *catalog.State,
	use access.GroupUse,
	name string,
	id kernel.TopicID,
) (addr kernel.ShareGroupAddress, err error) {
	if err := c.checkShareGroupID(use, name); err != nil {
		return addr, err
	}
	t, ok := s.TopicByID(id)
	if !ok || t.Tenant != c.tenant.Name() || t.Kind != kernel.Plain || !offeredAsLog(t) {
		return addr, NoTopic(id.String())
	}

	onlyDescribes := use == describing && c.Rights().OnlyDescribes(t.Name)
	addr, _ = metacache.ExistingGroup(s, kernel.ShareGroupAddress{
		Tenant: t.Tenant,
		Group:  name,
		Topic:  t.Name,
	}, func(a kernel.ShareGroupAddress) bool {
		return a.Kind != kernel.Filter && (onlyDescribes || c.MayReadTopic(a.Kind, a.Topic))
	})
	return addr, cmp.Or(c.refusal(c.decideKafkaGroup(s, use, addr)), c.checkOwner(t))
}

// decideKafkaGroup decides about a share group that a Kafka client names.
func (c *Client) decideKafkaGroup(s *catalog.State, use access.GroupUse, addr kernel.ShareGroupAddress) access.Decision {
	t, ok := s.Topic(addr.Tenant, kernel.Plain, addr.Topic)
	isQueue := addr.IsOwn() && (!ok || t.Queue != nil || !t.KeepsHistory())
	return c.Checker().KafkaGroup(use, addr, isQueue)
}

// openShareGroup returns a group after creating it or updating its delivery limit. Heartbeats
// call it, so the common case commits nothing. keep makes a provisional topic permanent.
func (c *Client) openShareGroup(ctx context.Context, spec ShareGroupSpec, keep bool) (shareGroup, error) {
	state := c.s.view.State()
	addr, err := c.shareGroupAddress(state, consuming, spec.Group, spec.Topic)
	if err != nil {
		return shareGroup{}, err
	}

	stale := func(g shareGroup) bool {
		return metacache.CreatedByKafka(g.ShareGroup) &&
			(g.AcquiredLimit != spec.MaxDeliveries || !slices.Equal(g.Arguments, spec.Arguments))
	}
	if g, ok := findGroup(state, addr); ok && !stale(g) && (!keep || g.topic.ExpiresAt.IsZero()) {
		return g, nil
	}

	err = c.s.update(ctx, c.tenant, func(ch *change) (err error) {
		ch.lock(lockTopic, addr.Topic)
		// The catalog may have changed since the check above, so the lookup is repeated under the lock.
		if addr, err = c.shareGroupAddress(ch.state, consuming, spec.Group, spec.Topic); err != nil {
			return err
		}

		g, ok := findGroup(ch.state, addr)
		if keep {
			ch.keep(g.topic.ID)
		}
		switch {
		case !ok && ch.state.ShareGroupCount(spec.Topic) >= maxKafkaShareGroups:
			return kernel.Errorf(kernel.CodeNotAllowed, KindGroup, spec.Group, "too many share groups on topic '%s' (limit %d)",
				addr.Topic, maxKafkaShareGroups)
		case !ok:
			return ch.createGroup(g.topic, catalog.ShareGroup{
				Address:       addr,
				Start:         spec.Start,
				AcquiredLimit: spec.MaxDeliveries,
				Arguments:     spec.Arguments,
				Creator:       c.Owner(),
			})
		case stale(g):
			next := *g.ShareGroup
			next.AcquiredLimit = spec.MaxDeliveries
			next.Arguments = spec.Arguments
			ch.add(catalog.PutShareGroup{Group: next})
		}
		return nil
	})
	if err != nil {
		return shareGroup{}, err
	}

	// The group may have been deleted again since the commit.
	g, ok := findGroup(c.s.view.State(), addr)
	if !ok {
		return g, errClosed
	}
	c.s.syncTopic(ctx, g.topic)
	return g, nil
}

// OpenShareGroup creates a share group unless it exists. Errors: CodeInvalidName,
// CodeAccessRefused, CodeNotFound (topic), CodeNotAllowed (too many groups), CodePressure,
// CodePrecondition (the topic is spread, and the order needs one leader).
func (c *Client) OpenShareGroup(spec ShareGroupSpec) error {
	return c.call(func(ctx context.Context) error {
		_, err := c.openShareGroup(ctx, spec, false)
		return err
	})
}

// ShareGroupInfo describes one group on one topic.
type ShareGroupInfo struct {
	Group string
	Topic *kernel.Topic
	// CreatedByKafka is false for queues and MQTT shared subscriptions.
	CreatedByKafka bool
	Consumers      int // of all protocols; 0 if the group's leader did not answer
}

// ShareGroups lists the share groups on durable plain topics that the user may describe, by
// group ID and topic. A non-empty name selects one group ID.
func (c *Client) ShareGroups(name string) (list []ShareGroupInfo) {
	state := c.s.view.State()
	type query struct {
		datagrouppb.CountConsumersRequest
		indexes []int // in list
	}
	queries := make(map[kernel.Location]*query)
	state.TopicsOf(c.tenant.Name(), func(t *kernel.Topic) {
		plain, ok := state.Topic(t.Tenant, kernel.Plain, t.Name)
		if !ok || t.Kind == kernel.Filter {
			return
		}

		state.ShareGroupsOf(t.ID, func(g *catalog.ShareGroup) {
			if name != "" && g.Address.Group != name {
				return
			}
			if addr, err := c.checkShareGroup(state, describing, g.Address.Group, plain.ID); err == nil && addr == g.Address {
				if queries[t.Location] == nil {
					queries[t.Location] = &query{}
				}
				q := queries[t.Location]
				q.Groups, q.indexes = append(q.Groups, &datagrouppb.ShareGroup{
					Topic: t.ID[:],
					Group: []byte(g.Address.Group),
				}), append(q.indexes, len(list))
				list = append(list, ShareGroupInfo{Group: addr.Group, Topic: plain, CreatedByKafka: metacache.CreatedByKafka(g)})
			}
		})
	})

	ctx, cancel := context.WithTimeout(c.s.ctx, syncTimeout)
	defer cancel()

	var wg sync.WaitGroup
	for loc, q := range queries {
		wg.Go(func() {
			resp, _ := c.s.cfg.Groups.Ops(loc).CountConsumers(ctx, &q.CountConsumersRequest)
			for i, n := range resp.GetConsumers() {
				list[q.indexes[i]].Consumers = int(n)
			}
		})
	}

	wg.Wait()
	slices.SortFunc(list, func(x, y ShareGroupInfo) int {
		return cmp.Or(cmp.Compare(x.Group, y.Group), cmp.Compare(x.Topic.Name, y.Topic.Name))
	})
	return list
}

// ShareGroupOffsets returns a group's position in each partition of a topic, or nil if
// the group does not exist there.
func (c *Client) ShareGroupOffsets(name string, topic kernel.TopicID) (partitions []*datagrouppb.Progress, err error) {
	err = c.call(func(ctx context.Context) error {
		state := c.s.view.State()
		addr, err := c.shareGroupAddress(state, describing, name, topic)
		g, ok := findGroup(state, addr)
		if err != nil || !ok {
			return err
		}
		partitions, err = c.s.ops(g).Progress(ctx)
		return closedIfMissing(err)
	})
	return partitions, err
}

// SetShareGroupOffsets moves a group in the given partitions, creating it if missing.
// Offsets are clamped to the log's bounds. Errors are those of OpenShareGroup, and
// CodePrecondition if the group has consumers.
func (c *Client) SetShareGroupOffsets(spec ShareGroupSpec, offsets map[int32]int64) error {
	return c.call(func(ctx context.Context) error {
		if _, err := c.shareGroupAddress(c.s.view.State(), rewinding, spec.Group, spec.Topic); err != nil {
			return err
		}

		g, err := c.openShareGroup(ctx, spec, false)
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(slices.Collect(maps.Keys(offsets)), func(p int32) bool {
			return p >= 0 && p < g.topic.Partitions
		}) {
			return kernel.Errorf(kernel.CodeNotFound, KindGroup, spec.Group, "the group has none of these partitions")
		}
		if err = closedIfMissing(c.s.ops(g).SetOffsets(ctx, offsets)); err == errClosed {
			return err
		}
		return c.Audited("group.rewind", g.Address.String(), err)
	})
}

// DeleteShareGroup deletes a group that Kafka created from a topic. Errors: CodeNotFound,
// CodeAccessRefused, CodePrecondition (it has consumers), CodeNotAllowed (it is a queue
// or an MQTT subscription).
func (c *Client) DeleteShareGroup(name string, id kernel.TopicID) error {
	return c.call(func(ctx context.Context) error {
		state := c.s.view.State()
		addr, err := c.shareGroupAddress(state, deleting, name, id)
		if err != nil {
			return err
		}

		g, ok := findGroup(state, addr)
		if !ok {
			return kernel.Errorf(kernel.CodeNotFound, KindGroup, name, "share group '%s' does not exist", addr)
		}

		inUse := func(n *datagrouppb.Counts) error {
			return kernel.Errorf(kernel.CodePrecondition, KindGroup, name, "share group '%s' has %d consumers",
				addr, n.GetConsumers())
		}
		if !metacache.CreatedByKafka(g.ShareGroup) || g.Topic != id {
			if counts, _ := c.s.count(ctx, g, false); counts.GetConsumers() > 0 {
				return inUse(counts)
			}
			return kernel.Errorf(kernel.CodeNotAllowed, KindGroup, name,
				"share group '%s' is a queue or an MQTT subscription and cannot be deleted over Kafka", addr)
		}

		resp, err := c.s.closeGroup(ctx, g, datagroup.CloseIf{Unused: true})
		if err != nil {
			return err
		}
		if resp.InUse {
			return inUse(resp.Counts)
		}

		// The group may have been declared as a queue just before it was closed.
		return c.Audited("group.delete", addr.String(), c.s.drop(ctx, c.tenant, g, (*change).dropQueue))
	})
}
