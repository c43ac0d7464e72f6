package objects

import (
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

func previewRewind(c *request.Caller, req *api.RewindRequest) (*api.DiscardPreview, error) {
	to, err := parsePosition(string(req.Body.To))
	if err != nil {
		return nil, err
	}

	p := NewDiscardPreview()
	var res kernel.Rewound
	err = c.WithConn(req.VHost, func(conn *broker.Conn) (err error) {
		if rewindsShareGroup(c, req) {
			res, err = conn.PreviewRewind(req.Name, to)
			if err == nil && mayOmitEvictions(c, req, to, res.Restored) {
				return kernel.Errorf(kernel.CodeUnavailable, "queue", req.Name,
					"the number of messages that the limits of queue '%s' would drop is unknown, because its leader may run a "+
						"release of cluster version 1; run `trivium cluster finalize`", req.Name)
			}
			return err
		}

		if err := checkNoMembers(c, req.VHost, req.Name); err != nil {
			return err
		}
		p.Fate = api.FateUnread
		res, err = conn.ResetOffsets(c.Ctx, req.Name, req.Body.Topic, to, true)
		return err
	})
	if err != nil {
		return nil, err
	}

	p.Messages = res.Discarded + res.Evicted
	p.AtMost = res.IsEvictedBound
	p.Restored = res.Restored
	p.Oldest = oldestOfRewind(c, req, to)
	if res.Restored > 0 {
		p.AddEffect("The rewind brings back %s.", Counted(res.Restored, "message"))
	}
	if q, isQueue := c.Status.Queue(req.VHost, req.Name); isQueue && res.Evicted > 0 {
		p.AddEffect("The queue's length limit and TTL apply to them at once.")
		if _, hasDeadLetters := c.Status.DeadLetterExchange(&q); hasDeadLetters {
			p.DeadLetters = res.Evicted
		}
	}
	return p.DiscardPreview, nil
}

// mayOmitEvictions reports whether the preview of a queue's rewind may have come from a leader that counts neither the
// messages that come back nor those that the limits then drop. Such a leader reports none of either.
func mayOmitEvictions(c *request.Caller, req *api.RewindRequest, to kernel.Position, restored int64) bool {
	hasVersion2 := c.Broker.Topology.CheckFinalized("counting evictions") == nil
	if hasVersion2 || to.Kind == kernel.AtEnd {
		return false
	}
	q, ok := c.Status.Queue(req.VHost, req.Name)
	return restored == 0 || !ok || len(q.Topic.Locations()) > 1
}

// previewDeleteGroup counts the backlog of a share group, in all topics that it reads. A Kafka consumer group has only
// offsets, so its deletion loses no message.
func previewDeleteGroup(c *request.Caller, req *api.ObjectPath) (*api.DiscardPreview, error) {
	if kernel.IsShare(req.Name) {
		return previewDeleteQueue(c, &api.DeleteQueueRequest{ObjectPath: *req})
	}

	p := NewDiscardPreview()
	shares := c.Status.ShareGroups(func(a kernel.ShareGroupAddress) bool {
		return a.Tenant == req.VHost && a.Kind == kernel.Plain && a.Group == req.Name
	})
	for _, g := range MeasureQueues(c, shares, nil) {
		if g.Stats == nil {
			return nil, NotCounted("group", req.Name)
		}
		p.Messages += unsettled(&g)
	}

	groups, err := kafkaGroupsOf(c, req.VHost, req.Name)
	switch {
	case err != nil:
		return nil, err
	case len(groups) == 0 && len(shares) == 0:
		return nil, rest.ErrNotFound
	case len(groups) > 0 && len(groups[0].offsets) > 0:
		p.AddEffect("Its offsets in %s are deleted, so its consumers start where auto.offset.reset says.",
			rest.Clip(strings.Join(groups[0].Topics, ", "), maxEffectTopicBytes))
		if g := &groups[0]; g.Lag > 0 && !g.Incomplete {
			p.AddEffect("It has not read %s.", Counted(g.Lag, "message"))
		}
	}
	p.AddEffect("The topics and their records stay.")
	return p.DiscardPreview, nil
}

// maxEffectTopicBytes limits a list of topics in an effect.
const maxEffectTopicBytes = 500

func previewDeleteRoute(c *request.Caller, req *api.ObjectPath) (*api.DiscardPreview, error) {
	g, ok := topicRoute(c.Backend, req.VHost, req.Name)
	if !ok {
		return nil, rest.ErrNotFound
	}
	g = MeasureQueues(c, []status.ShareGroup{g}, nil)[0]
	if g.Stats == nil {
		return nil, NotCounted("route", req.Name)
	}

	p := NewDiscardPreview()
	p.Fate = api.FateUnrouted
	p.Messages = unsettled(&g)
	p.AddEffect("Its position is lost. The records stay in the topic %s until retention deletes them.", g.Address.Topic)
	return p.DiscardPreview, nil
}

func previewDeleteShovel(c *request.Caller, req *api.ObjectPath) (*api.DiscardPreview, error) {
	spec, err := changeableShovel(c, req, false)
	if err != nil {
		return nil, err
	}

	p := NewDiscardPreview()
	info := describeShovels(c, []*shovel.Spec{spec})[0]
	switch {
	case info.Collected != nil && *info.Collected < 0:
		return nil, NotCounted("shovel", req.Name)
	case info.Collected != nil:
		p.Messages = *info.Collected
		p.AddEffect("The queue in which it collects the messages of its source is deleted.")
	case !spec.Source.CollectsRemotely():
		p.AddEffect("Its position is lost. Messages that it has not moved stay in their queue or topic.")
	case info.Lag == nil:
		p.Fate = api.FateRemote
		p.Uncounted = "an unknown backlog"
	case *info.Lag > 0:
		p.Fate = api.FateRemote
		p.Messages = *info.Lag
	}

	if info.DeadLetterQueue != "" {
		p.AddEffect("Its dead-letter queue stays unless it is empty.")
	}
	return p.DiscardPreview, nil
}

// previewAbort has no number, because the coordinator knows only the partitions of a transaction.
func previewAbort(c *request.Caller, req *api.AbortTransactionRequest) (*api.DiscardPreview, error) {
	t, err := getTransaction(c, &req.TransactionPath)
	if err != nil {
		return nil, err
	}

	p := NewDiscardPreview()
	if len(t.Topics) > 0 {
		p.Uncounted = "all that the transaction has written to " + rest.Clip(strings.Join(t.Topics, ", "), maxEffectTopicBytes)
	}
	p.AddEffect("Its producer gets an error and must start again.")
	for _, group := range t.Groups {
		p.AddDependent("group", group, "does not get the offsets of the transaction")
	}
	return p.DiscardPreview, nil
}
