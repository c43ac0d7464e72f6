package migration

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// A migration may finish only if each group that Kafka has or had ends up with the same offsets on both sides, and
// those offsets no longer move. A group's "own" offsets are those that consumers have committed here, as opposed to
// those that the migration has copied.
//
// In a topic in which a group has no own offsets, Finish stores Kafka's offsets, so the copied offsets may lag. In any
// other topic a difference needs a decision: Request.KeepOffsets or Request.TakeOffsets. The start offsets of a share
// group are not copied before Finish, so all offsets that a share group has here count as its own.

// shareDeliveryLimit is the default of share.delivery.count.limit. The configured limit is set later, by a member of
// the group.
const shareDeliveryLimit = 5

// partitionKey names a partition of a topic that is being finished.
type partitionKey struct {
	topic *comparedTopic
	index int32
}

// offsetSet holds the offsets of a group on one side.
type offsetSet map[partitionKey]int64

func sortedPartitions(sets ...offsetSet) []partitionKey {
	var keys []partitionKey
	for _, set := range sets {
		keys = slices.AppendSeq(keys, maps.Keys(set))
	}
	slices.SortFunc(keys, func(a, b partitionKey) int {
		return cmp.Or(cmp.Compare(a.topic.Name, b.topic.Name), cmp.Compare(a.index, b.index))
	})
	return slices.Compact(keys)
}

func (set offsetSet) digest() string {
	if len(set) == 0 {
		return ""
	}

	var text []byte
	for _, p := range sortedPartitions(set) {
		text = fmt.Appendln(text, p.topic.Name, p.index, set[p])
	}
	return fmt.Sprintf("%.12x", sha256.Sum256(text))
}

// describe returns the offset in a partition for an obstacle.
func (set offsetSet) describe(p partitionKey) string {
	if offset, ok := set[p]; ok {
		return fmt.Sprint("offset ", offset)
	}
	return "no offset"
}

// summary returns the text of the set in a MigrationSide.
func (set offsetSet) summary() string {
	if len(set) == 0 {
		return "none"
	}

	var lag int64
	for p, offset := range set {
		lag += max(p.topic.positionOf(int(p.index)).GetEnd()-offset, 0)
	}
	return fmt.Sprintf("lag %d in %d partitions", lag, len(set))
}

// groupSides holds the offsets of one group in Kafka and here, limited to the topics that are being finished.
type groupSides struct {
	name        string
	share       bool
	kafka, here offsetSet
	own         offsetSet // the subset of here that the migration has not stored
	hasMembers  bool      // here
	keep, take  bool
}

// differences returns the first partition of each topic in which the sides would differ after a last copy.
func (g *groupSides) differences() (list []partitionKey) {
	hasOwn := map[*comparedTopic]bool{}
	for p := range g.own {
		hasOwn[p.topic] = true
	}

	for _, p := range sortedPartitions(g.kafka, g.here) {
		want, inKafka := g.kafka[p]
		got, isHere := g.here[p]
		isCopied := inKafka && !hasOwn[p.topic]
		isEqual := inKafka && isHere && got == want
		isUnused := g.share && !inKafka // a share group has a start in every partition here
		if !isCopied && !isEqual && !isUnused {
			list = append(list, p)
		}
	}
	return slices.CompactFunc(list, func(a, b partitionKey) bool { return a.topic == b.topic })
}

// compareGroups adds the obstacles that the offsets of groups cause. earlier may be nil.
func (v *verdict) compareGroups(ctx context.Context, earlier *api.MigrationReading) {
	if err := v.readGroups(ctx); err != nil {
		v.objectf("failed to read the offsets of the groups here: %v", err)
		return
	}

	v.noteUnknownGroups("--keep-offsets", v.req.KeepOffsets)
	v.noteUnknownGroups("--take-offsets", v.req.TakeOffsets)
	for _, g := range v.sides {
		now := api.MigrationGroupReading{Kafka: g.kafka.digest(), Here: g.own.digest()}
		v.Reading.Groups[g.name] = now
		v.Sides = append(v.Sides, g.describeSides())

		if earlier != nil && earlier.Groups[g.name].Kafka != now.Kafka {
			v.objectf(
				"the offsets of group '%s' have moved in Kafka; stop its consumers, including those that assign their partitions",
				g.name)
		}
		if !g.keep {
			v.checkOwnOffsets(g, earlier != nil && earlier.Groups[g.name].Here != now.Here)
		}
	}

	if earlier == nil {
		return
	}
	for _, name := range slices.Sorted(maps.Keys(earlier.Groups)) {
		if _, exists := v.Reading.Groups[name]; !exists && earlier.Groups[name].Kafka != "" {
			v.objectf("the offsets of group '%s' were deleted in Kafka", name)
		}
	}
}

// noteUnknownGroups adds a note for each name given to a flag that is not among the compared groups. Such a name is not
// an obstacle: if it is misspelled, the intended group still has its own obstacle, and the same flags may be given for
// each set of topics.
func (v *verdict) noteUnknownGroups(flag string, names []string) {
	for _, name := range names {
		if !slices.ContainsFunc(v.sides, func(g *groupSides) bool { return g.name == name }) {
			v.Notes = append(v.Notes,
				fmt.Sprintf(
					"warning: %s has no effect on group '%s', which has no offsets from Kafka in these topics; check its name",
					flag, name))
		}
	}
}

// checkOwnOffsets adds the obstacles of a group that is to get Kafka's offsets. moved tells whether the group's own
// offsets have changed since the earlier reading.
func (v *verdict) checkOwnOffsets(g *groupSides, moved bool) {
	const keepHint = "stop them, or name it with --keep-offsets if it has moved here on purpose"
	switch {
	case moved:
		v.objectf("consumers have moved the offsets of group '%s' here; %s", g.name, keepHint)
	case g.hasMembers && (g.take || g.share):
		v.objectf("group '%s' has members here; %s", g.name, keepHint)
	}

	if g.take {
		return
	}
	for _, p := range g.differences() {
		p.topic.objectf("in partition %d, group '%s' has %s in Kafka and %s here; "+
			"name it with --take-offsets to get those of Kafka, or with --keep-offsets",
			p.index, g.name, g.kafka.describe(p), g.here.describe(p))
	}
}

func (g *groupSides) describeSides() api.MigrationSide {
	kind := "group"
	if g.share {
		kind = "share group"
	}
	return api.MigrationSide{Name: fmt.Sprintf("%s '%s'", kind, g.name), Kafka: g.kafka.summary(), Here: g.here.summary()}
}

// readGroups sets sides to the groups that Kafka has or had, and that have offsets in the topics on either side.
func (v *verdict) readGroups(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	byName, byID := map[string]*comparedTopic{}, map[kernel.TopicID]*comparedTopic{}
	for _, t := range v.copying() {
		byName[t.Name], byID[t.topic.ID] = t, t
	}

	all := map[string]*groupSides{}
	for _, from := range v.groups {
		g := v.newSides(from.Name, from.Share)
		all[g.name] = g
		for _, o := range from.Offsets {
			t := byName[o.Topic]
			if t == nil {
				continue
			}
			if g.share { // Kafka moves a start past deleted records only when a member reads
				o.Offset = max(o.Offset, t.positionOf(int(o.Partition)).GetStart())
			}
			g.kafka[partitionKey{t, o.Partition}] = o.Offset
		}
		if err := v.readShareGroup(g); err != nil {
			return fmt.Errorf("share group '%s': %w", g.name, err)
		}
	}

	stored, err := v.s.listStoredGroups(ctx, v.spec.Tenant)
	for _, s := range stored {
		wasInKafka := slices.ContainsFunc(s.Offsets, func(o Offset) bool { return o.Copied })
		if all[s.Name] == nil && wasInKafka {
			all[s.Name] = v.newSides(s.Name, false)
		}
		if g := all[s.Name]; g != nil && !g.share {
			g.add(&s, byID)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(all)) {
		if g := all[name]; len(g.kafka)+len(g.here) > 0 {
			v.sides = append(v.sides, g)
		}
	}
	return err
}

func (v *verdict) newSides(name string, share bool) *groupSides {
	return &groupSides{
		name:  name,
		share: share,
		kafka: offsetSet{},
		here:  offsetSet{},
		own:   offsetSet{},
		keep:  slices.Contains(v.req.KeepOffsets, name),
		take:  slices.Contains(v.req.TakeOffsets, name),
	}
}

// add records the offsets that a consumer group has here in the given topics, and whether it has members.
func (g *groupSides) add(stored *StoredGroup, topics map[kernel.TopicID]*comparedTopic) {
	g.hasMembers = stored.Members > 0
	for _, o := range stored.Offsets {
		p := partitionKey{topics[o.Topic], o.Index}
		if p.topic == nil {
			continue
		}
		g.here[p] = o.Offset
		if !o.Copied {
			g.own[p] = o.Offset
		}
	}
}

// byTopic returns the offsets of a set by topic and partition.
func (set offsetSet) byTopic() map[*comparedTopic]map[int32]int64 {
	topics := map[*comparedTopic]map[int32]int64{}
	for p, offset := range set {
		if topics[p.topic] == nil {
			topics[p.topic] = map[int32]int64{}
		}
		topics[p.topic][p.index] = offset
	}
	return topics
}

// readShareGroup adds what a share group has here in the topics that it reads in Kafka. It ignores other groups.
func (v *verdict) readShareGroup(g *groupSides) error {
	if !g.share || len(g.kafka) == 0 {
		return nil
	}

	topics := g.kafka.byTopic()
	for t := range topics {
		partitions, err := v.client.ShareGroupOffsets(g.name, t.topic.ID)
		if err != nil {
			return err
		}
		for index, at := range partitions {
			p := partitionKey{t, int32(index)}
			g.here[p], g.own[p] = at.Floor, at.Floor
		}
	}

	for _, info := range v.client.ShareGroups(g.name) {
		for t := range topics {
			g.hasMembers = g.hasMembers || (info.Consumers > 0 && info.Topic.ID == t.topic.ID)
		}
	}
	return nil
}

// storeOffsets gives the consumer groups Kafka's offsets in the topics. finished is set if the topics have already been
// opened for writers.
func (v *verdict) storeOffsets(ctx context.Context, topics []kernel.TopicID, finished bool) error {
	selected := map[kernel.TopicID]bool{}
	for _, id := range topics {
		selected[id] = true
	}

	groups, replaced := slices.Clone(v.groups), map[string]bool{}
	for _, g := range v.sides {
		replaced[g.name] = g.take && !finished // from then on, a commit is that of a client that has switched
		if replaced[g.name] && !slices.ContainsFunc(groups, func(from Group) bool { return from.Name == g.name }) {
			groups = append(groups, Group{Name: g.name})
		}
	}

	return v.s.copyOffsets(ctx, v.spec.Tenant, groups, func(group string, c *OffsetCopy) {
		c.Offsets = slices.DeleteFunc(c.Offsets, func(o Offset) bool { return !selected[o.Topic] })
		c.Finished = finished
		if replaced[group] {
			c.Replace = topics
		}
	})
}

// storeShareOffsets creates or moves the share groups, except where they keep their own offsets.
func (v *verdict) storeShareOffsets() error {
	for _, g := range v.sides {
		if !g.share {
			continue
		}

		own := g.own.byTopic()
		for t, starts := range g.kafka.byTopic() {
			if g.keep && own[t] != nil {
				continue
			}

			// A partition without a start in Kafka begins with its first record, so that no job is skipped.
			for index, at := range t.positions {
				starts[int32(index)] = max(starts[int32(index)], at.Start)
			}
			spec := topology.ShareGroupSpec{
				Group:         g.name,
				Topic:         t.topic.ID,
				Start:         kernel.Position{Kind: kernel.AtStart},
				MaxDeliveries: shareDeliveryLimit,
			}
			if err := v.client.SetShareGroupOffsets(spec, starts); err != nil {
				return fmt.Errorf("share group '%s': %w", g.name, err)
			}
			v.Notes = append(v.Notes,
				fmt.Sprintf("share group '%s' has its start offsets in topic '%s'; the jobs above them may repeat",
					g.name, t.Name))
		}
	}
	return nil
}

// describeResult makes the rows of the groups show what they have after the last copy.
func (v *verdict) describeResult() {
	v.Sides = v.Sides[:len(v.topics)]
	for _, g := range v.sides {
		if g.take {
			clear(g.here)
		}

		own := g.own.byTopic()
		for p, offset := range g.kafka {
			if !g.keep || own[p.topic] == nil {
				g.here[p] = offset
			}
		}
		v.Sides = append(v.Sides, g.describeSides())
	}
}
