package placement

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

const (
	gib       = 1 << 30
	testFloor = 192 << 20
)

// simulation is a cluster whose balancer runs as in package cluster, and whose disks hold what the
// planner puts on them.
type simulation struct {
	*Planner
	t       *testing.T
	run     Run
	foreign map[string]int64 // bytes of other files, by node
	copied  int64
	splits  int
}

// newSimulation returns a cluster at rest that stores the units.
func newSimulation(t *testing.T, nodes int, units []Unit) *simulation {
	s := &simulation{Planner: newTestPlanner(0, 3), t: t, foreign: map[string]int64{}}
	s.store(0, units)
	s.grow(nodes)
	s.balance()
	s.copied, s.splits = 0, 0
	return s
}

// measure derives the groups' loads from their units, and the disks' use from the groups.
func (s *simulation) measure() {
	used := map[string]int64{}
	for _, g := range s.Groups {
		g.Load = g.part(g.ID, g.units).Load
		g.DiskBytes = int64(g.Load[kernel.LoadBytes])
		g.Unused = g.ID != 1 && len(g.units) == 0
		for _, id := range g.Replicas {
			used[id] += g.DiskBytes
		}
	}

	for i := range s.Nodes {
		if n := &s.Nodes[i]; n.Disk.Size > 0 {
			n.Disk.Free = n.Disk.Size - s.foreign[n.ID] - used[n.ID]
			n.Low = n.Disk.Free < n.Disk.Floor
		}
	}
}

// fillDisk gives node i a disk of which other files take as much as leaves it that full.
func (s *simulation) fillDisk(i int, size int64, fullness float64) {
	n := &s.Nodes[i]
	n.Disk = Disk{Size: size, Floor: testFloor}
	s.foreign[n.ID] = 0
	s.measure()
	s.foreign[n.ID] = max(n.Disk.Free-int64(float64(size)*(1-fullness)), 0)
	s.measure()
}

// checkRoom fails the test if more bytes would raise a node's alarm.
func (s *simulation) checkRoom(id string, bytes int64, step string) {
	s.t.Helper()
	disk := s.Nodes[slices.IndexFunc(s.Nodes, func(n Node) bool { return n.ID == id })].Disk
	if bytes > 0 && disk.Size > 0 && disk.Free-bytes < disk.Floor {
		s.t.Fatalf("%s takes %d bytes on node %s, which has %d above its alarm", step, bytes, id, disk.Free-disk.Floor)
	}
}

// follow carries out the changes of Plan.
func (s *simulation) follow() {
	for changed := true; changed; {
		s.measure()
		changed = len(s.Plan()) > 0
		added := map[string]int64{}
		for _, g := range s.Groups {
			for _, id := range g.Replicas {
				if !slices.Contains(g.Voters, id) {
					added[id] += g.DiskBytes
				}
			}
			g.Voters = g.Replicas
		}

		for id, bytes := range added {
			s.checkRoom(id, bytes, "a repair")
			s.copied += bytes
		}
	}
}

// step is one round of the balancer. It reports whether it made a change.
func (s *simulation) step() bool {
	s.follow()
	s.run = s.Advance(s.run, true)
	c, ok := s.Next(s.run.Phase)
	if !ok {
		if s.run.Phase != AtRest {
			s.run = s.Finish()
		}
		return false
	}

	g := s.Groups[c.Group-1]
	switch c.Kind {
	case kernel.RebalanceSplit:
		for _, id := range g.Replicas {
			s.checkRoom(id, g.DiskBytes, fmt.Sprint("the split of group ", g.ID))
		}
		s.splits++
	case kernel.RebalanceReplica:
		s.checkRoom(c.To, g.DiskBytes, fmt.Sprint("the move of group ", g.ID))
		s.copied += g.DiskBytes
	}

	s.Apply(c)
	return true
}

// balance makes changes until there are none.
func (s *simulation) balance() {
	s.t.Helper()
	for steps := 0; s.step(); steps++ {
		if steps > 50*len(s.Nodes) {
			s.t.Fatalf("%d nodes are not at rest after %d steps", len(s.Nodes), steps)
		}
	}
}

// setTraffic gives each queue the load that it has in an hour. Every queue follows a daily wave with its own
// peak, and a batch job fills every sixth queue for one hour in four.
func (s *simulation) setTraffic(usual []Unit, hour int) {
	for _, g := range s.Groups {
		for i := range g.units {
			n := slices.IndexFunc(usual, func(u Unit) bool { return u.Topic == g.units[i].Topic })
			load := usual[n].Load
			wave := 1 + 0.9*math.Sin(2*math.Pi*float64(hour+n%3*8)/24)
			size := 1 + 0.1*wave
			if n%6 == 0 && (hour+n/6)%4 == 0 {
				wave, size = 20, 2
			}
			load[kernel.LoadMessageRate] *= wave
			load[kernel.LoadByteRate] *= wave
			load[kernel.LoadBytes] *= size
			g.units[i].Load = load
		}
	}
}

// largeQueues returns n queues of 0.2 to 2 GB.
func largeQueues(n int, seed uint64) []Unit {
	units := queues(n, seed)
	for i := range units {
		units[i].Load[kernel.LoadBytes] *= 20
	}
	return units
}

const twoWeeks = 14 * 24

func TestUnchangedClusterWithRoomCopiesNothingInTwoWeeks(t *testing.T) {
	for seed := range uint64(2) {
		rng, usual := rand.New(rand.NewPCG(seed, 1)), largeQueues(60, seed)
		s := newSimulation(t, 6, usual)
		for i := range s.Nodes {
			s.fillDisk(i, 200*gib, 0.2+0.5*rng.Float64())
		}

		reported := false
		for hour := range twoWeeks {
			s.setTraffic(usual, hour)
			s.balance()
			reported = reported || s.Imbalance().Report != ""
		}

		if s.copied != 0 || s.splits != 0 || !reported {
			t.Errorf("seed %d: got %d bytes copied, %d splits, imbalance reported %v; want 0, 0, true",
				seed, s.copied, s.splits, reported)
		}
	}
}

func TestNoStepRaisesAnAlarmInTwoWeeks(t *testing.T) {
	for seed := range uint64(8) {
		rng, usual := rand.New(rand.NewPCG(seed, 2)), largeQueues(60, seed)
		s := newSimulation(t, 3+int(seed%4), usual)
		for i := range s.Nodes {
			s.fillDisk(i, 120*gib, 0.5+0.5*rng.Float64())
		}

		var stored, copiedBefore int64
		for hour := range twoWeeks {
			s.setTraffic(usual, hour)
			switch hour {
			case 24, 72, 120:
				s.grow(len(s.Nodes) + 1)
				s.fillDisk(len(s.Nodes)-1, 120*gib, rng.Float64())
			case 48, 96:
				s.run.Phase = ByCount // trivium cluster rebalance
			case 144:
				s.Nodes[0].State = Lost
			case 150:
				s.Nodes[0].State = Up
			case 10 * 24:
				copiedBefore = s.copied
			}
			s.balance()
		}

		for _, g := range s.Groups {
			stored += g.DiskBytes
		}
		if late := s.copied - copiedBefore; late > stored/2 {
			t.Errorf("seed %d: %d bytes were copied in the last four days, want at most half of the %d that are stored",
				seed, late, stored)
		}
	}
}

func TestAddedNodesRelieveDisksInAlarm(t *testing.T) {
	s := newSimulation(t, 3, largeQueues(36, 1))
	for i := range s.Nodes {
		s.fillDisk(i, 100*gib, 0.9999)
	}
	s.balance()
	if !strings.Contains(s.Held, "no other node has room") {
		t.Errorf("reason to wait in a full cluster = %q, want a lack of room", s.Held)
	}

	s.grow(6)
	for s.Nodes[0].Low || s.Nodes[1].Low || s.Nodes[2].Low {
		if !s.step() || s.splits > 0 {
			t.Fatalf("after %d splits the disks are %+v, want them relieved by whole groups", s.splits, s.Nodes)
		}
	}
}

// The leader of a data group cannot count its sessions while its disk is full.
func TestGroupsLeaveAFullDiskUnmeasured(t *testing.T) {
	s := newSimulation(t, 3, largeQueues(36, 1))
	for i := range s.Nodes {
		s.fillDisk(i, 100*gib, 0.9999)
	}
	for _, g := range s.Groups {
		g.Unmeasured, g.Stalled = true, true
	}

	s.grow(6)
	for s.Nodes[0].Low || s.Nodes[1].Low || s.Nodes[2].Low {
		if !s.step() {
			t.Fatalf("no step is left, and the disks are %+v; want no alarm", s.Nodes)
		}
	}
}

func TestCopyToADiskThatFillsGoesToAnother(t *testing.T) {
	s := newSimulation(t, 5, largeQueues(36, 1))
	g := s.Groups[0]
	target := &s.Nodes[slices.IndexFunc(s.Nodes, func(n Node) bool { return !slices.Contains(g.Replicas, n.ID) })]
	g.Replicas = replaced(g.Replicas, 2, target.ID)
	target.Low = true

	s.Plan()
	if slices.Contains(g.Replicas, target.ID) || len(g.Replicas) != 3 {
		t.Errorf("replicas = %v, want three without %s, whose disk is low", g.Replicas, target.ID)
	}
}

func TestCopyToADiskThatFillsIsUndoneIfNoOtherHasRoom(t *testing.T) {
	s := newSimulation(t, 4, largeQueues(36, 1))
	for i := range s.Nodes {
		s.fillDisk(i, 100*gib, 0.9999)
	}
	g := s.Groups[0]
	before := g.Replicas
	target := s.Nodes[slices.IndexFunc(s.Nodes, func(n Node) bool { return !slices.Contains(g.Replicas, n.ID) })]
	g.Replicas = replaced(g.Replicas, 2, target.ID)

	s.Plan()
	if !slices.Equal(slices.Sorted(slices.Values(g.Replicas)), slices.Sorted(slices.Values(before))) {
		t.Errorf("replicas = %v, want %v, which still have the data", g.Replicas, before)
	}
}

func TestBytesSplitNothingWhileEveryNodeStoresEverything(t *testing.T) {
	units := idleQueues(3)
	for i := range units {
		units[i].Load[kernel.LoadBytes] = gib
	}
	if s := newSimulation(t, 3, units); len(s.Groups[0].units) != 3 {
		t.Errorf("the first group has %d of its queues, want all 3", len(s.Groups[0].units))
	}
}

func TestSplitWithoutRoomIsHeld(t *testing.T) {
	s := newSimulation(t, 1, largeQueues(36, 1))
	s.fillDisk(0, 60*gib, 0.7)
	s.grow(3)
	s.balance()
	if want := "node 1 has no room to split data group 1"; s.splits != 0 || s.Held != want {
		t.Errorf("got %d splits and the reason %q, want 0 and %q", s.splits, s.Held, want)
	}
}

func TestBurstDoesNotPreventASplit(t *testing.T) {
	g := &Group{DiskBytes: 600 << 20, Load: kernel.Load{kernel.LoadByteRate: 100 << 20}}
	if disk := (Disk{Size: 2000 << 20, Free: 1300 << 20, Floor: testFloor}); !disk.Takes(g.Peak()) {
		t.Errorf("peak of a split = %d MiB, want it to fit on %+v", g.Peak()>>20, disk)
	}
}

func TestStalledStepBlocksNoOther(t *testing.T) {
	s := newSimulation(t, 3, largeQueues(36, 1))
	s.grow(6)
	s.follow()
	stalled := s.Groups[0]
	stalled.Splitting = true
	if c, ok := s.Next(ByLoad); ok {
		t.Errorf("change during a split = %+v, want none", c)
	}

	stalled.Stalled = true
	if c, ok := s.Next(ByLoad); !ok || c.Group == stalled.ID {
		t.Errorf("change beside a stalled split = %+v, %v; want one of another group", c, ok)
	}
}

func TestLeavingNodeWaitsForRoom(t *testing.T) {
	s := newSimulation(t, 4, largeQueues(36, 1))
	for i := range s.Nodes {
		s.fillDisk(i, 100*gib, 0.995)
	}
	s.Nodes[3].State = Leaving
	s.follow()
	for _, g := range s.Groups {
		if !g.Deleted() && len(g.Replicas) != 3 {
			t.Errorf("group %d has the replicas %v, want three", g.ID, g.Replicas)
		}
	}
}
