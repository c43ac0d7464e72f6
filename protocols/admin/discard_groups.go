package admin

import (
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

func previewRewind(c *caller, req *api.RewindRequest) (*api.DiscardPreview, error) {
	to, err := parsePosition(string(req.Body.To))
	if err != nil {
		return nil, err
	}

	p := newDiscardPreview()
	var res kernel.Rewound
	err = c.withConn(req.VHost, func(conn *broker.Conn) (err error) {
		if c.rewindsShareGroup(req) {
			res, err = conn.PreviewRewind(req.Name, to)
			return err
		}

		if err := c.checkNoMembers(req.VHost, req.Name); err != nil {
			return err
		}
		p.Fate = api.FateUnread
		res, err = conn.ResetOffsets(c.ctx, req.Name, req.Body.Topic, to, true)
		return err
	})
	if err != nil {
		return nil, err
	}

	p.Messages = res.Discarded + res.Evicted
	p.AtMost = res.IsEvictedBound
	if res.Restored > 0 {
		p.addEffect("The rewind brings back %s.", counted(res.Restored, "message"))
	}
	if q, isQueue := c.s.status.Queue(req.VHost, req.Name); isQueue && res.Evicted > 0 {
		p.addEffect("The queue's length limit and TTL apply to them at once.")
		if _, hasDeadLetters := c.s.status.DeadLetterExchange(&q); hasDeadLetters {
			p.DeadLetters = res.Evicted
		}
	}
	return p.DiscardPreview, nil
}

// previewDeleteGroup counts the backlog of a share group, in all topics that it reads. A Kafka consumer group has only
// offsets, so its deletion loses no message.
func previewDeleteGroup(c *caller, req *api.ObjectPath) (*api.DiscardPreview, error) {
	if kernel.IsShare(req.Name) {
		return previewDeleteQueue(c, &api.DeleteQueueRequest{ObjectPath: *req})
	}

	p := newDiscardPreview()
	shares := c.s.status.ShareGroups(func(a kernel.ShareGroupAddress) bool {
		return a.Tenant == req.VHost && a.Kind == kernel.Plain && a.Group == req.Name
	})
	for _, g := range c.measure(shares, nil) {
		if g.Stats == nil {
			return nil, notCounted("group", req.Name)
		}
		p.Messages += unsettled(&g)
	}

	groups, err := c.kafkaGroups(req.VHost, req.Name)
	switch {
	case err != nil:
		return nil, err
	case len(groups) == 0 && len(shares) == 0:
		return nil, rest.ErrNotFound
	case len(groups) > 0 && len(groups[0].offsets) > 0:
		p.addEffect("Its offsets in %s are deleted, so its consumers start where auto.offset.reset says.",
			rest.Clip(strings.Join(groups[0].Topics, ", "), maxEffectTopicBytes))
		if g := &groups[0]; g.Lag > 0 && !g.Incomplete {
			p.addEffect("It has not read %s.", counted(g.Lag, "message"))
		}
	}
	p.addEffect("The topics and their records stay.")
	return p.DiscardPreview, nil
}

// maxEffectTopicBytes limits a list of topics in an effect.
const maxEffectTopicBytes = 500

func previewDeleteRoute(c *caller, req *api.ObjectPath) (*api.DiscardPreview, error) {
	g, ok := c.s.topicRoute(req.VHost, req.Name)
	if !ok {
		return nil, rest.ErrNotFound
	}
	g = c.measure([]status.ShareGroup{g}, nil)[0]
	if g.Stats == nil {
		return nil, notCounted("route", req.Name)
	}

	p := newDiscardPreview()
	p.Fate = api.FateUnrouted
	p.Messages = unsettled(&g)
	p.addEffect("Its position is lost. The records stay in the topic %s until retention deletes them.", g.Address.Topic)
	return p.DiscardPreview, nil
}

func previewDeleteShovel(c *caller, req *api.ObjectPath) (*api.DiscardPreview, error) {
	spec, err := c.changeableShovel(req, false)
	if err != nil {
		return nil, err
	}

	p := newDiscardPreview()
	info := c.describeShovels([]*shovel.Spec{spec})[0]
	switch {
	case info.Collected != nil && *info.Collected < 0:
		return nil, notCounted("shovel", req.Name)
	case info.Collected != nil:
		p.Messages = *info.Collected
		p.addEffect("The queue in which it collects the messages of its source is deleted.")
	case !spec.Source.CollectsRemotely():
		p.addEffect("Its position is lost. Messages that it has not moved stay in their queue or topic.")
	case info.Lag == nil:
		p.Fate = api.FateRemote
		p.Uncounted = "an unknown backlog"
	case *info.Lag > 0:
		p.Fate = api.FateRemote
		p.Messages = *info.Lag
	}

	if info.DeadLetterQueue != "" {
		p.addEffect("Its dead-letter queue stays unless it is empty.")
	}
	return p.DiscardPreview, nil
}

// previewAbort has no number, because the coordinator knows only the partitions of a transaction.
func previewAbort(c *caller, req *api.AbortTransactionRequest) (*api.DiscardPreview, error) {
	t, err := getTransaction(c, &req.TransactionPath)
	if err != nil {
		return nil, err
	}

	p := newDiscardPreview()
	if len(t.Topics) > 0 {
		p.Uncounted = "all that the transaction has written to " + rest.Clip(strings.Join(t.Topics, ", "), maxEffectTopicBytes)
	}
	p.addEffect("Its producer gets an error and must start again.")
	for _, group := range t.Groups {
		p.addDependent("group", group, "does not get the offsets of the transaction")
	}
	return p.DiscardPreview, nil
}
