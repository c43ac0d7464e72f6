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
	locations := g.topic.Locations()
	askAll := func(dryRun bool) ([]*datagrouppb.RewindResponse, error) {
		return ask(g, locations, func(ops datagrouppb.GroupClient, ref *datagrouppb.ShareGroup) (*datagrouppb.RewindResponse, error) {
			req := &datagrouppb.RewindRequest{Group: ref, To: kernelpb.NewPosition(to), KeepUnsettled: keepUnsettled, DryRun: dryRun}
			return ops.Rewind(ctx, req, rpc.Once)
		})
	}

	outcome := "nothing was changed"
	if keepUnsettled && len(locations) > 1 { // no data group may move if another would refuse
		list, err := askAll(true)
		if err = cmp.Or(err, rewindRefusal(list, outcome)); err != nil {
			return sum, err
		}
		outcome = "some partitions were not moved" // a message can still arrive before a position beyond the end
	}

	list, err := askAll(false)
	for _, res := range list {
		sum.Restored += res.GetRestored()
		sum.Discarded += res.GetDiscarded()
	}
	return sum, cmp.Or(err, rewindRefusal(list, outcome))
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
