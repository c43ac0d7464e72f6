package kafka

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
	"github.com/trivium-mq/trivium/protocols/kafka/coordinator"
)

// ListGroups, versions 0-5.
//
// v4: states, in the response and as a filter (KIP-518)
// v5: types, in the response and as a filter (KIP-848): "classic", "consumer" or "share"

func (c *conn) handleListGroups(req *kmsg.ListGroupsRequest, resp *kmsg.ListGroupsResponse) {
	epoch, code := c.coordinate()
	if code != 0 {
		// Clients ask every broker. An empty list is correct only if another broker is the coordinator.
		if node := c.coordinatorNode(); node == "" || node == c.srv.cfg.Node {
			resp.ErrorCode = kerr.CoordinatorNotAvailable.Code
		}
		return
	}
	c.listConsumerGroups(epoch, req, resp)
	c.listShareGroups(req, resp)
}

func (c *conn) listConsumerGroups(epoch uint64, req *kmsg.ListGroupsRequest, resp *kmsg.ListGroupsResponse) {
	if !matchesFilter(req.TypesFilter, coordinator.ClassicType) && !matchesFilter(req.TypesFilter, coordinator.ConsumerType) {
		return
	}

	withOffsets, err := c.loadGroups(epoch)
	if err != nil {
		resp.ErrorCode = kerr.CoordinatorNotAvailable.Code
		return
	}

	list := c.srv.groups.List(c.client.Identity().Tenant)
	listed := make(map[string]bool, len(list))
	for _, d := range list {
		listed[d.Group] = true
	}

	for _, name := range withOffsets {
		if !listed[name] { // a group that never had members has no protocol type
			list = append(list, coordinator.Description{
				Key:   c.groupKey(name),
				Type:  coordinator.ClassicType,
				State: coordinator.Empty,
			})
		}
	}

	for _, d := range list {
		if !matchesFilter(req.StatesFilter, d.State.String()) ||
			!matchesFilter(req.TypesFilter, d.Type) || !c.mayListGroup(d.Group) {
			continue
		}
		out := kmsg.NewListGroupsResponseGroup()
		out.Group = kafkaname.FromGroup(d.Group)
		out.ProtocolType = d.ProtocolType
		out.GroupState = d.State.String()
		out.GroupType = d.Type
		resp.Groups = append(resp.Groups, out)
	}
}

// matchesFilter reports whether filter is empty or contains value, ignoring case.
func matchesFilter(filter []string, value string) bool {
	return len(filter) == 0 || slices.ContainsFunc(filter, func(f string) bool { return strings.EqualFold(f, value) })
}
