package shovel

import (
	"context"
	"fmt"
	"math"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/protocols/bridge/shovel/shovelpb"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// roomInterval is how often an idle shovel asks whether others have filled its target.
	roomInterval = time.Second
	// paceTimeout limits each question to the target. An answer of the source may follow a large message on a
	// slow link, and the source notices a dead link itself.
	paceTimeout = 30 * time.Second
)

// pacedSource takes no more messages from a queue than a target in this cluster has room for. Taking more would do
// harm: the messages that a shovel holds are kept from other consumers, and count against the queue's delivery limit
// whenever the shovel's connection ends.
type pacedSource struct {
	Limited
	t *shovelTask
	// ctx is the context of the shovel. The context of Receive may be short, and would interrupt a request.
	ctx     context.Context
	full    wakeup.Backoff
	waiting bool // the target had no room at the last two checks
	blocked bool // this source has reported the shovel as blocked
}

func newPacedSource(ctx context.Context, t *shovelTask, source Limited) *pacedSource {
	return &pacedSource{Limited: source, t: t, ctx: ctx, full: wakeup.Backoff{Min: minBackoff, Max: roomInterval}}
}

// adjust limits the source to the room at the target. full says why there is no room, and err is a failure of the
// source.
func (p *pacedSource) adjust() (full, err error) {
	ctx, cancel := context.WithTimeout(p.ctx, paceTimeout)
	defer cancel()
	n, full := p.t.s.room(ctx, p.t.spec, p.t.progress.Sample)
	if p.ctx.Err() != nil { // the last acknowledgements need the connection
		return full, nil
	}
	return full, p.Limit(p.ctx, int(min(n, math.MaxInt32)))
}

// Receive implements Source.
func (p *pacedSource) Receive(ctx context.Context) ([]*Message, error) {
	for {
		full, err := p.adjust()
		if err == nil {
			err = p.report(full)
		}
		if err != nil {
			return nil, err
		}

		wait := roomInterval
		if full != nil {
			wait = p.full.Next()
		}
		poll, cancel := context.WithTimeout(ctx, wait)
		batch, err := p.Limited.Receive(poll)
		cancel()
		if err != context.DeadlineExceeded || ctx.Err() != nil {
			return batch, err
		}
	}
}

// report shows the shovel as blocked while messages wait for room, or may wait because the lag is unknown.
func (p *pacedSource) report(full error) error {
	var lag int64
	if full != nil && p.waiting {
		var err error
		if lag, err = p.Lag(p.ctx); err != nil {
			return err
		}
	}

	p.waiting = full != nil
	if full == nil {
		p.full.Reset()
	}
	if lag != 0 {
		p.t.block(p.withRiskOfExpiry(full))
	} else if p.blocked {
		p.t.resume()
	}
	p.blocked = lag != 0
	return nil
}

// withRiskOfExpiry adds to the reason why the target is full that the source's queue counts as unused, if that is so.
func (p *pacedSource) withRiskOfExpiry(full error) error {
	source, ok := p.Limited.(Expiring)
	if !ok {
		return full
	}
	if reason := source.Unused(); reason != nil {
		return fmt.Errorf("%w; meanwhile a policy can expire the source queue, because the shovel fails to keep it in use: %s",
			full, reason.Error())
	}
	return full
}

// Settle implements Source. The limit comes first, because each acknowledgement lets the source
// deliver another message.
func (p *pacedSource) Settle(ctx context.Context, batch []*Message) error {
	old := p.t.progress.Sample
	sample := &shovelpb.Sample{Exchange: old.GetExchange(), Key: old.GetKey(), Refused: old.GetRefused()}
	for _, m := range batch {
		if m.Err == nil && !m.Omit {
			sample.Size = max(sample.Size, int64(len(m.View.Value)), 1)
		}
	}
	p.t.update(func() { p.t.progress.Sample = sample })
	if _, err := p.adjust(); err != nil {
		return err
	}
	return p.Limited.Settle(ctx, batch)
}

// wait notes the message that the target does not take, so that the shovel leaves it at the source
// after a restart.
func (p *pacedSource) wait(m *Message) {
	if m.Invalid != nil || m.Omit {
		return
	}
	sample := &shovelpb.Sample{
		Exchange: []byte(m.Exchange),
		Key:      []byte(m.Key),
		Size:     max(int64(len(m.View.Value)), 1),
		Refused:  true,
		Waiting:  true,
	}
	if !proto.Equal(sample, p.t.progress.Sample) {
		p.t.update(func() { p.t.progress.Sample = sample })
		_ = p.t.save(p.ctx) // without it, a restart takes the message once more
	}
	_, _ = p.adjust() // if the source has failed, Settle will notice
}
