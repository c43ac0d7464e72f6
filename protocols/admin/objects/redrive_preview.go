package objects

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// A preview of a redrive examines the oldest messages of a queue up to these limits.
const (
	redriveSample      = 100
	redriveSampleBytes = 1 << 20
)

// previewRedrive reports whether the queue may hold dead letters. That is the case if dead letters are routed to the
// queue, or if one of its oldest messages is a dead letter, as after a move.
func previewRedrive(c *request.Caller, req *api.ObjectPath) (*api.RedrivePreview, error) {
	q, err := queue(c, req.VHost, req.Name)
	if err != nil {
		return nil, err
	}

	conn, err := c.Connect(req.VHost)
	if err != nil {
		return nil, err
	}
	defer conn.Close()

	b, err := c.Status.Browse(conn.Client, q.Address)
	if err != nil {
		return nil, err
	}
	found, err := beginsWithDeadLetters(c, b, q)
	if err != nil {
		return nil, err
	}

	if !found {
		targets := c.Status.DeadLetterTargets(c.Status.Queues(req.VHost))
		found = targets[status.QueueName{Tenant: req.VHost, Name: q.Address.Topic}]
	}
	return &api.RedrivePreview{DeadLetters: found}, nil
}

// beginsWithDeadLetters samples the first partition that has unsettled messages.
func beginsWithDeadLetters(c *request.Caller, b *status.Browser, q status.ShareGroup) (found bool, err error) {
	progress := MeasureQueues(c, []status.ShareGroup{q}, &statuspb.Detail{Progress: true})[0].Stats.GetProgress()
	i := slices.IndexFunc(progress, func(p *datagrouppb.Progress) bool { return p.Unsettled > 0 })
	if i < 0 {
		return false, nil
	}
	if err := c.Reserve(messagesMemory); err != nil {
		return false, err
	}

	records, bytes := 0, 0
	_, err = b.Read(c.Ctx, progress[i].Partition, kernel.Position{
		Kind:  kernel.AtOffset,
		Value: progress[i].Floor,
	}, func(v *kernel.View) bool {
		_, died := v.Header(kernel.HeaderDeath)
		_, refused := v.Header(shovel.HeaderError) // a dead letter from another broker has no x-death header
		found = (died || refused) && v.IsBrokerEncoded()
		records++
		bytes += v.Size
		return !found && records < redriveSample && bytes < redriveSampleBytes
	})
	return found, err
}
