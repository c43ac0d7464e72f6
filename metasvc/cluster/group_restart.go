package cluster

// If a data group has lost all its replicas, an operator can only give up its data. The procedure is the recovery
// of group_recovery.go, except that the survivor (the node from which the group continues) has no data: the group
// starts empty in a new epoch. The group's queues and topics are in the catalog, so the new leader creates them again.

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/raftgroup"
)

// maxListedNames limits each list of names in the description of a group's contents.
const maxListedNames = 200

// emptySurvivor returns the Raft ID of the node on which a group without a reachable replica should start
// empty: the one with the fewest replicas. The view must come from viewSince, because an old status could
// hide a node that has returned with a replica.
func (v *view) emptySurvivor(d *catalog.DataGroup) (string, error) {
	var candidates []string
	for _, c := range v.nodes {
		info := v.infos[c.Raft]
		if info != nil && !info.Attached {
			return "", kernel.NewError(kernel.CodePrecondition,
				"node %s is starting and may have a replica of data group %d; try again when it is up", c.ID, d.ID)
		}
		if info != nil && !c.Leaving && !info.Stopping && !info.Low && isMember(v.replica(v.self, metasvc.CatalogGroup), c.Raft) {
			candidates = append(candidates, c.Raft)
		}
	}
	if len(candidates) == 0 {
		return "", kernel.NewError(kernel.CodePrecondition, "no reachable node has room for a replica of data group %d", d.ID)
	}

	return slices.MinFunc(candidates, func(a, b string) int { return len(v.infos[a].Groups) - len(v.infos[b].Groups) }), nil
}

// previewEmptyStart returns the refusal that tells an operator what giving up a group deletes.
func (v *view) previewEmptyStart(d *catalog.DataGroup) error {
	var unreachable []string
	for _, c := range v.nodes {
		if !v.up(c.Raft) {
			unreachable = append(unreachable, c.ID)
		}
	}

	lines := []string{
		fmt.Sprintf("no reachable node has a replica of data group %d (unreachable nodes: %s). Giving the group up deletes for good, "+
			"even if those nodes return:", d.ID, listNames(unreachable)),
	}
	lines = append(lines, groupContents(v.state, d.ID)...)
	lines = append(lines, "The queues and topics remain, empty. To proceed, pass --accept-loss and --start-empty")
	return kernel.NewError(kernel.CodePrecondition, "%s", strings.Join(lines, "\n"))
}

// groupContents describes what a data group stores, in one indented line for each kind of data.
func groupContents(s *catalog.State, group uint32) (lines []string) {
	var queues, topics, sessions, homes []string
	s.TopicsAt(kernel.Location{Group: group}, func(t *kernel.Topic) {
		name := fmt.Sprintf("%q in tenant %q", t.Name, t.Tenant)
		if t.Spread != nil {
			name += " (only the partitions in this group)"
		}

		switch {
		case t.Kind == kernel.Inbox || t.Kind == kernel.Delay: // they are listed by tenant
		case t.Queue != nil:
			queues = append(queues, name)
		default:
			topics = append(topics, name)
		}
	})
	s.Tenants(func(t *kernel.Tenant) {
		if s.HasSessionSlots(t.Name, group) {
			sessions = append(sessions, strconv.Quote(t.Name))
		}
		if t.Home == group {
			homes = append(homes, strconv.Quote(t.Name))
		}
	})

	add := func(what string, names []string) {
		if len(names) > 0 {
			lines = append(lines, fmt.Sprintf("  %s: %s", what, listNames(names)))
		}
	}
	add("the messages of the queues", queues)
	add("the messages of the topics", topics)
	add("some or all persistent MQTT sessions of the tenants", sessions)
	add("the retained and delayed messages, Kafka group offsets and transactions of the tenants", homes)
	if len(lines) == 0 {
		return []string{"  nothing that the catalog knows of"}
	}
	return lines
}

// listNames sorts names in place, and joins the first maxListedNames of them.
func listNames(names []string) string {
	slices.Sort(names)
	switch more := len(names) - maxListedNames; {
	case len(names) == 0:
		return "none"
	case more > 0:
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxListedNames], ", "), more)
	}
	return strings.Join(names, ", ")
}

// startsEmpty reports whether this node, which has no replica of a group, must begin the group's epoch.
func (mgr *Manager) startsEmpty(v *view, d *catalog.DataGroup) bool {
	if d.Survivor != v.self || raftgroup.Epoch(mgr.replicas.Load().WAL.Group(d.ID)) >= d.Epoch {
		return false
	}

	// While a node replays the catalog's log, d may describe an old recovery, even one of a former node with the same ID.
	// So the catalog must name this data directory, no later epoch may be known, and no replica may report any entries.
	self := v.node(v.self)
	newest, _ := v.group(d.ID)
	return self != nil && self.Incarnation == mgr.Self().Incarnation &&
		d.Epoch >= v.infos[v.self].Epochs[d.ID] && newest.GetLast() == 0
}

// emptyStartStep returns the step that creates the first replica of a group that was given up.
func (mgr *Manager) emptyStartStep(d *catalog.DataGroup) step {
	return func(context.Context) error {
		mgr.log.Warn().Uint32("data_group", d.ID).
			Msg("starting a data group empty, because an operator has given up its replicas")
		if err := mgr.replicas.Load().StartEpoch(d.ID, d.Epoch); err != nil {
			return err
		}
		return mgr.openReplica(d.ID, false)
	}
}
