package cluster

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
	"github.com/trivium-mq/trivium/metasvc/placement"
)

// unitsTime is the timeout for listing the units of a data group.
const unitsTime = 10 * time.Second

// LoadReport is what the leader of a data group sends about it in its heartbeats.
type LoadReport struct {
	Load kernel.Load // without queues and partitions, which the catalog counts
	// GroupRecords is catalog.State.DataGroupRecords at the time of the measurement. A report from before a
	// split therefore shows as outdated.
	GroupRecords int
	Vacant       bool // the group has stored nothing for some time
}

// Meter measures the data groups that this node leads. It must be safe for concurrent use.
type Meter interface {
	// Report returns the last measurement of a group, or nil. It must not block.
	Report(group uint32) *LoadReport
	// DiskBytes returns the disk space that this node's replica of a group took at the last measurement.
	// It must not block.
	DiskBytes(group uint32) int64
	// Units returns the parts that can be split off a group.
	Units(group uint32) []placement.Unit
}

// SetMeter sets the source of this node's loads. Without a Meter, a group that this node leads stays unmeasured, which
// stops all balancing unless the group has no topics.
func (mgr *Manager) SetMeter(m Meter) { mgr.meter.Store(&m) }

// SendLoads sends this node's status to the other members without waiting for the next heartbeat.
func (mgr *Manager) SendLoads() {
	mgr.triggerHeartbeat()
	mgr.wakeReconciler()
}

// Loads returns the last reported loads of the data groups, without queues and partitions. It does not
// block, and the caller must not modify the map.
func (mgr *Manager) Loads() map[uint32]kernel.Load {
	if loads := mgr.loads.Load(); loads != nil {
		return *loads
	}
	return nil
}

// observeLoads updates the result of Loads. A group keeps its load while it has no leader.
func (mgr *Manager) observeLoads(v *view) {
	before, loads := mgr.Loads(), map[uint32]kernel.Load{}
	for _, d := range v.dataGroups() {
		loads[d.ID] = before[d.ID]
	}
	for _, info := range v.infos {
		for _, g := range info.Groups {
			if _, exists := loads[g.Group]; exists && g.Load != nil {
				loads[g.Group] = decodeLoad(g.Load.Values)
			}
		}
	}
	mgr.loads.Store(&loads)
}

// loadReport returns the report of a group that this node leads, or nil.
func (mgr *Manager) loadReport(group uint32) *clusterpb.LoadReport {
	meter := mgr.meter.Load()
	if meter == nil {
		return nil
	}
	r := (*meter).Report(group)
	if r == nil {
		return nil
	}
	return &clusterpb.LoadReport{Values: r.Load[:], GroupRecords: uint32(r.GroupRecords), Vacant: r.Vacant}
}

func decodeLoad(values []float64) (l kernel.Load) {
	copy(l[:], values)
	return l
}

// measure sets the loads of the planner's groups.
func (mgr *Manager) measure(v *view, p *placement.Planner) {
	loads, records := mgr.Loads(), v.state.DataGroupRecords()
	byID := map[uint32]*placement.Group{}
	for _, g := range p.Groups {
		if g.Deleted() {
			continue
		}

		byID[g.ID] = g
		status, _ := v.group(g.ID)
		report, load := status.GetLoad(), loads[g.ID]
		if report != nil {
			load = decodeLoad(report.Values)
		}

		g.Load = v.state.WithCounts(g.ID, load)
		g.Unmeasured = int(report.GetGroupRecords()) != records && (g.Load != kernel.Load{} || v.state.HasTopics(g.ID))
		g.DiskBytes = v.diskBytes(g.ID)
		g.Unused = report.GetVacant()
		g.Spread = map[kernel.TopicID]int{}
	}

	v.state.SpreadTopics(func(t *kernel.Topic) {
		for _, id := range t.Spread {
			if g := byID[id]; g != nil {
				g.Spread[t.ID]++
			}
		}
	})
}

// diskBytes returns the most disk space that a replica of a group takes.
func (v *view) diskBytes(group uint32) (most int64) {
	for id := range v.infos {
		most = max(most, v.replica(id, group).GetDiskBytes())
	}
	return most
}

// disk returns the volume of a node's data directory, which is unknown if the node is unreachable.
func (v *view) disk(raftID string) placement.Disk { return diskOf(v.infos[raftID]) }

// PeerDisk returns the disk of a peer as of its last report, however old that is. It is zero if there is no report.
func (mgr *Manager) PeerDisk(raftID string) placement.Disk { return diskOf(mgr.peers.get(raftID).info) }

func diskOf(i *Info) placement.Disk {
	return placement.Disk{Size: i.GetDiskSize(), Free: i.GetDiskFree(), Floor: i.GetDiskFloor()}
}

// units asks the leader of a data group for its units.
func (mgr *Manager) units(ctx context.Context, group uint32) ([]placement.Unit, error) {
	ctx, cancel := context.WithTimeout(ctx, unitsTime)
	defer cancel()

	leader, err := mgr.awaitLeader(ctx, group)
	if err != nil {
		return nil, err
	}
	if leader == mgr.Self().Raft {
		return mgr.localUnits(group), nil
	}

	client, err := mgr.peerClient(ctx, leader)
	if err != nil {
		return nil, err
	}

	reply, err := client.Units(ctx, &clusterpb.UnitsRequest{Group: group})
	var units []placement.Unit
	for _, u := range reply.GetUnits() {
		units = append(units, placement.Unit{
			Kind:   placement.UnitKind(u.Kind),
			Topic:  kernelpb.TopicID(u.Topic),
			Tenant: string(u.Tenant),
			Index:  u.Index,
			Empty:  u.Empty,
			Load:   decodeLoad(u.Load),
		})
	}
	return units, err
}

func (mgr *Manager) localUnits(group uint32) []placement.Unit {
	if meter := mgr.meter.Load(); meter != nil {
		return (*meter).Units(group)
	}
	return nil
}

// Units implements clusterpb.PeerServer.
func (s peerService) Units(ctx context.Context, req *clusterpb.UnitsRequest) (*clusterpb.UnitList, error) {
	if _, err := s.node.memberCaller(ctx); err != nil {
		return nil, err
	}
	units, out := s.node.localUnits(req.Group), new(clusterpb.UnitList)
	for i := range units {
		u := &units[i]
		out.Units = append(out.Units, &clusterpb.Unit{
			Kind:   uint32(u.Kind),
			Topic:  u.Topic[:],
			Tenant: []byte(u.Tenant),
			Index:  u.Index,
			Empty:  u.Empty,
			Load:   u.Load[:],
		})
	}
	return out, nil
}

// describeLoads adds the loads to a status.
func (mgr *Manager) describeLoads(v *view, s *kernel.ClusterStatus) {
	loads, byName := mgr.Loads(), map[string]*kernel.ClusterNode{}
	for i := range s.Nodes {
		byName[s.Nodes[i].Name] = &s.Nodes[i]
	}

	for i := range s.Groups {
		g := &s.Groups[i]
		g.Load = v.state.WithCounts(g.Group, loads[g.Group])
		if n := byName[g.Leader]; n != nil {
			n.Led = n.Led.Plus(g.Load)
		}
		for _, name := range g.Voters {
			if n := byName[name]; n != nil {
				n.Stored = n.Stored.Plus(placement.Stored(g.Load))
			}
		}
	}
}
