package placement

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
)

// A disk has two thresholds of free space above the level of its alarm. No step may take the disk below the lower
// threshold, even at the step's peak (see Disk.Takes). Below the higher threshold the disk is called short, and its
// groups move to disks that would not become short. A disk that is not short never passes a group to a disk that would
// become short, so no group goes back and forth.

const (
	// CopyRate is the bytes per second at which a node sends segments to a replica that moves only for
	// balance.
	CopyRate = 32 << 20
	// maxMergeBytes is the most that a replica writes for a merge before it frees the old segments.
	maxMergeBytes = 128 << 20
	// maxGrowth is the largest part by which a group is expected to grow during a step. A higher rate is
	// that of a burst, or fills the disks without any step.
	maxGrowth = 0.25
)

// Disk is the volume of a node's data directory, in bytes. The zero value is unknown, and has room for anything.
type Disk struct {
	Size, Free int64
	Floor      int64 // the alarm is raised below this much free space
}

// Takes reports whether the disk stays clear of its alarm with that many more bytes. The required margin above Floor is
// twice the margin at which an alarm is cleared.
func (d Disk) Takes(bytes int64) bool { return d.Size == 0 || d.Free-bytes >= d.Floor+d.Floor/4 }

// lacks returns by how much the disk would be short with that many more bytes. It is not positive for
// a disk that would have a tenth of its size and twice its floor free.
func (d Disk) lacks(bytes int64) int64 {
	if d.Size == 0 {
		return 0
	}
	return max(d.Size/10, 2*d.Floor) - (d.Free - bytes)
}

// Peak returns the most disk space that a copy or a split of the group takes on a node. A split shares its
// segments at first, but either half may rewrite its part of all of them before the other has released any.
func (g *Group) Peak() int64 {
	growth := min(g.Load[kernel.LoadByteRate]/CopyRate, maxGrowth)
	return g.DiskBytes + min(g.DiskBytes, maxMergeBytes) + int64(growth*float64(g.DiskBytes))
}

// takes reports whether a node has room for a replica of g, beside those that it is copying.
func (m *member) takes(g *Group) bool { return !m.Low && m.Disk.Takes(m.incoming+g.Peak()) }

// short reports whether a node should pass groups to others.
func (m *member) short() bool { return m.Low || m.Disk.lacks(m.incoming) > 0 }

// staysRoomy reports whether a node has room for a replica of g without becoming short.
func (m *member) staysRoomy(g *Group) bool {
	return m.takes(g) && m.Disk.lacks(m.incoming+g.Peak()) <= 0
}

// mayBalanceTo reports whether a replica of g may move between two nodes to even out their load or counts.
func mayBalanceTo(g *Group, from, to *member) bool {
	return to.staysRoomy(g) || (to.takes(g) && (g.light() || from.short()))
}

// Cramped returns the Raft ID of a node that lacks the room to split g, or "".
func (p *Planner) Cramped(g *Group) string {
	p.takeCensus()
	return p.cramped(g)
}

func (p *Planner) cramped(g *Group) string {
	for _, id := range g.Replicas {
		if !p.member(id).takes(g) {
			return id
		}
	}
	return ""
}

// hold sets Held to the reason why a step is left out, unless Held has a reason already.
func (p *Planner) hold(format string, args ...any) {
	if p.Held == "" {
		p.Held = fmt.Sprintf(format, args...)
	}
}

// name returns the node's name for messages.
func (m *member) name() string { return cmp.Or(m.Name, m.ID) }

// reliefMove returns a move of a replica off a short disk, or the zero move. It tries the fullest disk first.
func (p *Planner) reliefMove() move {
	short := slices.DeleteFunc(slices.Clone(p.up), func(m *member) bool { return !m.short() })
	slices.SortStableFunc(short, func(a, b *member) int {
		return cmp.Compare(a.Disk.Free-a.Disk.Floor, b.Disk.Free-b.Disk.Floor)
	})

	for _, from := range short {
		if m := p.reliefMoveOf(from); m.group != nil {
			return m
		}
		if from.Low && from.replicas > 0 {
			p.hold("the disk of node %s is low, and no other node has room for one of its data groups", from.name())
		}
	}
	return move{}
}

// reliefMoveOf returns the move of the smallest group that relieves a node, or else of the largest that
// can move. A node in alarm also passes on light groups, because it blocks their publishers. The load of a
// group need not be known, and a leader whose disk is full cannot measure it.
func (p *Planner) reliefMoveOf(from *member) (best move) {
	groups := from.sortedGroups()
	slices.SortStableFunc(groups, func(a, b *Group) int { return cmp.Compare(a.DiskBytes, b.DiskBytes) })

	for _, g := range groups {
		i := slices.Index(g.Replicas, from.ID)
		if !p.movable(g) || (i == 0 && g.Pinned) || (g.light() && !from.Low) {
			continue
		}
		to := p.reliever(g, i)
		if to == nil {
			continue
		}

		best = move{g, replaced(g.Replicas, i, to.ID)}
		if g.DiskBytes >= from.Disk.lacks(from.incoming) {
			break
		}
	}
	return best
}

// reliever returns the node with the most free space that can take a group's replica i off a short disk, or nil.
func (p *Planner) reliever(g *Group, i int) (best *member) {
	inAlarm := p.member(g.Replicas[i]).Low
	for _, to := range p.up {
		hasRoom := to.staysRoomy(g) || (inAlarm && to.takes(g))
		if hasRoom && p.mayReplace(g, i, to) && (best == nil || to.Disk.Free-to.incoming > best.Disk.Free-best.incoming) {
			best = to
		}
	}
	return best
}
