package migration

import (
	"context"

	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// transfer is the shovel.Message.Receipt of a chunk on its way to its partition.
type transfer struct {
	partition *partitionCopy
	request   *datagrouppb.CopyRequest
	done      bool
	result    *position // nil if the topic is no longer being copied
}

// target implements shovel.Target.
type target struct {
	s        *Service
	client   *topology.Client
	throttle quota.Throttle
}

// OpenTarget implements shovel.Migrator.
func (s *Service) OpenTarget(c *topology.Client) shovel.Target {
	return &target{s: s, client: c, throttle: s.cfg.Quotas.Throttle(c)}
}

// Send implements shovel.Target. The messages are for different partitions, so their order does not matter.
func (t *target) Send(ctx context.Context, batch []*shovel.Message) error {
	for _, m := range batch {
		if x := m.Receipt.(*transfer); !x.done &&
			!t.throttle.Wait(ctx.Done(), quota.Publish{Messages: m.Records, Bytes: len(x.request.Batches)}) {
			return ctx.Err()
		}
	}
	forEach(batch, func(m *shovel.Message) { m.Err = t.store(ctx, m.Receipt.(*transfer)) })
	return nil
}

// store appends the chunk of a transfer to its partition, unless an earlier attempt has succeeded.
func (t *target) store(ctx context.Context, x *transfer) (err error) {
	topic, ok := t.client.TopicByID(x.partition.id.Topic)
	if x.done || !ok || !topic.Migrating() {
		return nil
	}

	if err := t.s.cfg.Publish.AdmitCopy(ctx, t.client, topic, len(x.request.Batches)); err != nil {
		return err
	}
	x.result, err = t.s.write(ctx, x.partition.id, x.request)
	x.done = err == nil
	return err
}

// Close implements shovel.Target.
func (*target) Close() {}
