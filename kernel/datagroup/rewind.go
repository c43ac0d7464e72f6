package datagroup

import (
	"cmp"
	"context"
	"fmt"
	"math"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// Rewind moves the share group in all partitions. With keepUnsettled, it returns CodePrecondition instead if that would
// settle unsettled messages. It is not repeated after a leader change, because a second move to the end would skip the
// records published in between.
func (g ShareGroup) Rewind(ctx context.Context, to kernel.Position, keepUnsettled bool) (sum kernel.Rewound, err error) {
	outcome := "nothing was changed"
	if keepUnsettled && len(g.topic.Locations()) > 1 { // no data group may move if another would refuse
		list, err := g.askToRewind(ctx, to, keepUnsettled, true)
		if err = cmp.Or(err, rewindRefusal(list, outcome)); err != nil {
			return sum, err
		}
		outcome = "some partitions were not moved" // a message can still arrive before a position beyond the end
	}

	list, err := g.askToRewind(ctx, to, keepUnsettled, false)
	for _, res := range list {
		addRewound(&sum, res, res.GetRestored(), res.GetDiscarded())
	}
	return sum, cmp.Or(err, rewindRefusal(list, outcome))
}

// PreviewRewind returns what Rewind would return now without keepUnsettled, and changes nothing.
func (g ShareGroup) PreviewRewind(ctx context.Context, to kernel.Position) (sum kernel.Rewound, err error) {
	list, err := g.askToRewind(ctx, to, true, true) // keepUnsettled makes the latest acks count
	for _, res := range list {
		addRewound(&sum, res, res.GetWouldRestore(), res.GetWouldDiscard())
	}
	return sum, err
}

func (g ShareGroup) askToRewind(
	ctx context.Context,
	to kernel.Position,
	keepUnsettled, dryRun bool,
) ([]*datagrouppb.RewindResponse, error) {
	rewind := func(ops datagrouppb.GroupClient, ref *datagrouppb.ShareGroup) (*datagrouppb.RewindResponse, error) {
		req := &datagrouppb.RewindRequest{Group: ref, To: kernelpb.NewPosition(to), KeepUnsettled: keepUnsettled, DryRun: dryRun}
		return ops.Rewind(ctx, req, rpc.Once)
	}
	return ask(g, g.topic.Locations(), rewind)
}

// addRewound adds the result of one data group. res may be nil.
func addRewound(sum *kernel.Rewound, res *datagrouppb.RewindResponse, restored, discarded int64) {
	sum.Restored += restored
	sum.Discarded += discarded
	sum.Evicted += res.GetEvicted()
	sum.IsEvictedBound = sum.IsEvictedBound || res.GetIsEvictedBound()
}

// rewindRefusal returns an error that begins with outcome if the responses say that a rewind would discard messages.
func rewindRefusal(list []*datagrouppb.RewindResponse, outcome string) error {
	var count int64
	first := int64(math.MaxInt64)
	for _, res := range list {
		count += res.GetWouldDiscard()
		first = min(first, res.GetFirstUnsettled())
	}
	if count == 0 {
		return nil
	}

	messages := fmt.Sprintf("%d messages that are", count)
	if count == 1 {
		messages = "1 message that is"
	}
	return kernel.NewError(kernel.CodePrecondition,
		"%s, because the rewind would discard %s still unacknowledged; "+
			"rewind to offset %d or to start to keep all messages, or go on with the option discard (--discard)",
		outcome, messages, first)
}
