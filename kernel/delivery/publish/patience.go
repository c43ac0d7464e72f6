package publish

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
)

// GiveUpAfter makes a publish fail with kernel.ErrBusy, and without effect, if it has waited longer than patience for
// the in-flight budget of a data group. It is for protocols that can slow a publisher down while they keep reading from
// the connection, and that try the publish again. Call it before publishing. It returns p.
func (p *Publisher) GiveUpAfter(patience time.Duration) *Publisher {
	p.patience = patience
	return p
}

// awaitRoomBriefly waits until a data group can take an append, or returns kernel.ErrBusy after the time set by
// GiveUpAfter. It is for a publish that has stored nothing yet.
func (p *Publisher) awaitRoomBriefly(opt *appendOptions, g datagroup.Group) error {
	if p.patience == 0 {
		return p.awaitRoom(opt, g)
	}
	if !g.Congested() {
		return nil
	}

	opt.burst.End()
	ctx, cancel := context.WithTimeout(context.Background(), p.patience)
	defer cancel()
	if err := g.Wait(ctx.Done()); err != nil || ctx.Err() == nil {
		return err
	}
	return kernel.ErrBusy
}

// recordLongWait records that the current publish has waited for kernel.LongWait.
func (p *Publisher) recordLongWait() {
	refusal := kernel.Refusal{
		Operation: kernel.RefusedPublish,
		Reason:    kernel.RefusalWaiting,
		Tenant:    p.tenant.Name(),
		Text:      kernel.ErrBusy.Detail,
	}
	if p.client != nil {
		refusal.User = p.client.Identity().User
		refusal.Client = p.client.Info().ClientID
	}
	p.s.cfg.Refusals.Add(refusal)
}
