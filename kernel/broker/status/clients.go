package status

import (
	"bytes"
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
)

// Connections lists the selected connections of all nodes by ID. missing names the nodes that did
// not answer, here and in the other methods.
func (s *Service) Connections(
	ctx context.Context,
	req *statuspb.ConnectionsRequest,
) (list []*statuspb.Connection, missing []string) {
	want := func(p kernel.ProcessID) bool {
		return len(req.Ids) == 0 || slices.ContainsFunc(req.Ids, func(id uint64) bool {
			return kernel.ConnectionID(id).Process() == p
		})
	}
	responses, missing := askProcesses(ctx, s, req, want, s.process.Connections, statuspb.ProcessClient.Connections)
	for _, r := range responses {
		list = append(list, r.Connections...)
	}
	slices.SortFunc(list, func(x, y *statuspb.Connection) int { return cmp.Compare(x.Id, y.Id) })
	return list, missing
}

// ConnectionsByID is Connections for a set of IDs. It omits those that it does not find.
func (s *Service) ConnectionsByID(ctx context.Context, ids []uint64, consumers bool) map[uint64]*statuspb.Connection {
	found := map[uint64]*statuspb.Connection{}
	if len(ids) > 0 {
		list, _ := s.Connections(ctx, &statuspb.ConnectionsRequest{Ids: ids, Consumers: consumers})
		for _, c := range list {
			found[c.Id] = c
		}
	}
	return found
}

// CloseConnection asks a connection of any node to close with the given reason, without waiting.
// Errors: CodeNotFound, CodeDropped (its process has ended), CodeUnavailable, CodeUnknown.
func (s *Service) CloseConnection(ctx context.Context, id kernel.ConnectionID, reason string) error {
	loc := kernel.Location{Process: id.Process()}
	req := &statuspb.CloseRequest{Id: uint64(id), Reason: []byte(reason)}
	_, err := call(ctx, s, loc, req, statuspb.NewProcessClient(s.cfg.Router.At(loc)).CloseConnection)
	return err
}

// Usage sums the figures that quotas limit over all nodes, including this one. A node that does
// not answer counts as empty.
// With withinTenant, the figures of the user cover only that tenant.
func (s *Service) Usage(ctx context.Context, tenant, user string, withinTenant bool) *statuspb.UsageCounts {
	ctx, cancel := context.WithTimeout(ctx, usageTimeout)
	defer cancel()
	req, sum := &statuspb.UsageRequest{
		Tenant:       []byte(tenant),
		User:         []byte(user),
		WithinTenant: withinTenant,
	}, &statuspb.UsageCounts{}
	responses, _ := askProcesses(ctx, s, req, nil, s.process.Usage, statuspb.ProcessClient.Usage)
	for _, r := range responses {
		sum.TenantConnections += r.TenantConnections
		sum.UserConnections += r.UserConnections
		sum.UserChannels += r.UserChannels
	}
	return sum
}

// Consumer is a consumer in listings.
type Consumer struct {
	*statuspb.Consumer
	Connection *statuspb.Connection
	// State is nil if the share group's leader did not answer or does not know the consumer.
	State *statuspb.ConsumerState
}

// consumerKey identifies a consumer both at its connection and at the leader.
type consumerKey struct {
	group      kernel.ShareGroupAddress
	connection uint64
	channel    int32
	tag        string
}

// Consumers lists the push consumers of the selected connections, by connection and tag.
func (s *Service) Consumers(ctx context.Context, tenant, user string) (list []Consumer, missing []string) {
	conns, missing := s.Connections(ctx, &statuspb.ConnectionsRequest{
		Tenant:    []byte(tenant),
		User:      []byte(user),
		Consumers: true,
	})
	var groups []ShareGroup
	seen := map[kernel.ShareGroupAddress]bool{}
	for _, c := range conns {
		slices.SortFunc(c.Consumers, func(x, y *statuspb.Consumer) int {
			return cmp.Or(bytes.Compare(x.Tag, y.Tag), bytes.Compare(x.Address.Topic, y.Address.Topic))
		})
		for _, m := range c.Consumers {
			addr := m.Address.Kernel()
			g, ok := s.ShareGroup(addr)
			if !ok || m.Pull {
				continue
			}
			list = append(list, Consumer{Consumer: m, Connection: c})
			if !seen[addr] {
				seen[addr], groups = true, append(groups, g)
			}
		}
	}

	s.MeasureShareGroups(ctx, groups, &statuspb.Detail{Consumers: math.MaxInt32})
	states := map[consumerKey]*statuspb.ConsumerState{}
	for _, g := range groups {
		for _, m := range g.Stats.GetConsumers() {
			states[consumerKey{g.Address, m.Connection, m.Channel, string(m.Tag)}] = m
		}
	}

	for i, m := range list {
		list[i].State = states[consumerKey{m.Address.Kernel(), m.Connection.Id, m.Channel, string(m.Tag)}]
	}
	return list, missing
}

// ConsumersOf returns, for each group, the consumers that its Stats lists, together with their connections and sorted
// by connection and tag. It asks only the nodes that hold those connections.
func (s *Service) ConsumersOf(ctx context.Context, groups []ShareGroup) [][]Consumer {
	var ids []uint64
	for _, g := range groups {
		for _, m := range g.Stats.GetConsumers() {
			ids = append(ids, m.Connection)
		}
	}

	known := map[consumerKey]Consumer{}
	for _, c := range s.ConnectionsByID(ctx, ids, true) {
		for _, m := range c.Consumers {
			known[consumerKey{m.Address.Kernel(), c.Id, m.Channel, string(m.Tag)}] = Consumer{Consumer: m, Connection: c}
		}
	}

	lists := make([][]Consumer, len(groups))
	for i, g := range groups {
		for _, m := range g.Stats.GetConsumers() {
			if c, ok := known[consumerKey{g.Address, m.Connection, m.Channel, string(m.Tag)}]; ok {
				c.State = m
				lists[i] = append(lists[i], c)
			}
		}
		slices.SortFunc(lists[i], func(x, y Consumer) int {
			return cmp.Or(cmp.Compare(x.Connection.Id, y.Connection.Id), bytes.Compare(x.Tag, y.Tag))
		})
	}
	return lists
}

// SetFigures sets the source of this node's figures. The Service adds the name, the uptime and the
// number of connections.
func (s *Service) SetFigures(fn func() *statuspb.NodeFigures) { s.figures.Store(&fn) }

// Uptime returns how long this node has been running.
func (s *Service) Uptime() time.Duration { return time.Since(s.process.started) }

// Nodes returns the figures of the nodes that answer, starting with this one.
func (s *Service) Nodes(ctx context.Context) []*statuspb.NodeFigures {
	list, _ := askProcesses(ctx, s, &kernelpb.Empty{}, nil, s.process.Node, statuspb.ProcessClient.Node)
	slices.SortFunc(list[1:], func(x, y *statuspb.NodeFigures) int { return cmp.Compare(x.Name, y.Name) })
	return list
}
