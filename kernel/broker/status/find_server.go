package status

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// maxCopyGroups limits the share groups whose states a step reports for one record. The same limit applies separately
// to stream and replay consumers.
const maxCopyGroups = 100

// stepDescriber is the part of a step that knows arrival times and states. It runs at the leader of the partition.
type stepDescriber struct {
	leader    *leader.Leader
	view      *metacache.View
	req       *statuspb.StepRequest
	partition *store.Partition
}

func (s *searchServer) newDescriber(req *statuspb.StepRequest) (*stepDescriber, error) {
	p, err := s.leader.Store().PartitionOf(kernelpb.TopicID(req.Partition.GetTopic()), req.Partition.GetIndex())
	if err != nil {
		return nil, kernel.NewError(kernel.CodeUnavailable, "%v does not store the partition", s.location)
	}
	return &stepDescriber{leader: s.leader, view: s.view, req: req, partition: p}, nil
}

// offsets returns the part of the requested offsets that arrived in the requested time.
func (d *stepDescriber) offsets() (first, end int64, err error) {
	first, end = d.req.Offset, d.req.End
	if since := d.req.Describe.Since; since != 0 {
		offset, err := d.partition.AppendedSince(since)
		if err != nil {
			return 0, 0, err
		}
		first = max(first, offset)
	}

	if until := d.req.Describe.Until; until != 0 {
		offset, err := d.partition.AppendedSince(arrivalEnd(until))
		if err != nil {
			return 0, 0, err
		}
		end = min(end, offset)
	}
	return first, end, nil
}

// describe sets the arrival times and states of matches, which have the given offsets.
func (d *stepDescriber) describe(matches []*statuspb.StepResponse_Match, offsets []int64) error {
	if len(matches) == 0 {
		return nil
	}

	for i, m := range matches {
		m.Arrived, _ = d.partition.AppendTime(offsets[i]) // 0 if the record has just been deleted
	}
	state := d.view.State()
	topic, ok := state.TopicByID(kernelpb.TopicID(d.req.Partition.GetTopic()))
	if !ok || d.req.Describe.WithoutGroups {
		return nil
	}

	groups := 0
	state.AnyShareGroup(topic.ID, func(spec *catalog.ShareGroup) bool {
		d.addStates(topic, spec, matches, offsets)
		groups++
		return groups == maxCopyGroups
	})
	for _, m := range matches {
		m.MoreGroups = groups < state.ShareGroupCount(topic.ID)
	}

	if d.leader.Context().Err() != nil { // a follower does not know who holds a record
		return rpc.ErrNotLeader
	}
	return nil
}

func (d *stepDescriber) addStates(
	topic *kernel.Topic,
	spec *catalog.ShareGroup,
	matches []*statuspb.StepResponse_Match,
	offsets []int64,
) {
	g, ok := d.leader.Store().ShareGroupByName(topic.ID, spec.Address.Group)
	if !ok {
		return
	}

	isStream := spec.Address.IsOwn() && metacache.QueueType(topic, spec) == kernel.Stream
	maxReplays := max(maxCopyGroups-len(matches[0].Groups), 0)
	for i, states := range d.leader.RecordStates(g.ID, d.req.Partition.GetIndex(), offsets, maxReplays) {
		for _, s := range states {
			if isStream && !s.Replay { // a stream settles nothing
				continue
			}
			matches[i].Groups = append(matches[i].Groups, &statuspb.RecordState{
				Group:      []byte(spec.Address.Group),
				Replay:     s.Replay,
				State:      string(s.State),
				Due:        s.Due,
				Failures:   int32(s.Failures),
				Connection: uint64(s.Connection),
				Tag:        []byte(s.Tag),
				Pull:       s.Pull,
			})
		}
	}
}
