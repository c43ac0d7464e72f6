package broker

import (
	"context"
	"math"
	"reflect"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/policy"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// declaredLimits returns the limits in a queue's validated arguments.
// policy.Effective.Limits adds those of policies.
func declaredLimits(kq *kernel.Queue) kernel.Limits {
	l := kernel.NoLimits()
	if kq.Type == kernel.Stream {
		l.Stream = true
		return l // its size limit is retention
	}
	if kq.Type == kernel.Quorum {
		l.DeliveryLimit, l.CountReturns, l.Quorum = quorumFailedLimit, true, true
	}
	for _, a := range kq.Arguments {
		name, ok := strings.CutPrefix(a.Name, "x-")
		if !ok {
			continue
		}
		switch v := a.Value.(type) {
		case int64:
			limitNumber(&l, name, v)
		case string:
			limitText(&l, name, v)
		case bool:
			l.SingleActive = l.SingleActive || v && name == "single-active-consumer"
		}
	}
	return l
}

func limitNumber(l *kernel.Limits, name string, v int64) {
	switch name {
	case policy.MessageTTL:
		l.MessageTTL = policy.Milliseconds(v)
	case policy.Expires:
		l.Expires = policy.Milliseconds(v)
	case policy.ConsumerTimeout:
		l.ConsumerTimeout = policy.Milliseconds(v)
	case "max-priority":
		l.MaxPriority = uint8(min(max(v, 0), math.MaxUint8))
	case policy.MaxLength:
		l.MaxLength = v
	case policy.MaxLengthBytes:
		l.MaxBytes = v
	case policy.DeliveryLimit:
		l.DeliveryLimit = int(max(kernel.Unlimited, min(v, math.MaxInt32)))
	}
}

func limitText(l *kernel.Limits, name, v string) {
	switch name {
	case policy.Overflow:
		l.Overflow, _ = policy.OverflowOf(v)
	case policy.DeadLetterExchange:
		l.DeadLetter, l.DeadLetterExchange = true, v
	case policy.DeadLetterKey:
		l.DeadLetterKey = &v
	case policy.DeadLetterStrategy:
		l.AtLeastOnce = v == "at-least-once"
	}
}

// queueOf returns a group's queue declaration, or nil. A provisional queue counts as one
// without arguments.
func queueOf(kt *kernel.Topic, spec *catalog.Group) *kernel.Queue {
	switch {
	case !spec.Address.IsOwn():
		return spec.Queue
	case kt.Queue == nil && !spec.Auto:
		return &kernel.Queue{Durable: true}
	}
	return kt.Queue
}

// limitsOf returns the limits of a group on a topic, by its declaration and the
// policies that apply to it; nil if nothing limits it, as a reply queue.
func (b *Broker) limitsOf(kt *kernel.Topic, spec *catalog.Group) *kernel.Limits {
	if spec.Route != nil {
		return routeLimits(spec.Route)
	}
	if createdByKafka(spec) {
		return b.shareGroupLimits(kt, spec)
	}
	kq := queueOf(kt, spec)
	if kq == nil || kernel.IsReply(kt.Name) {
		return nil
	}
	l := declaredLimits(kq)
	if t, ok := b.tenant(kt.Tenant); ok {
		l = t.policies.set.Load().Queue(queueName(spec.Address), kq.Type).Limits(l, kq)
	}
	if !l.DeadLetter || l.Overflow != kernel.RejectPublish || kq.Type != kernel.Quorum {
		l.AtLeastOnce = false // else the queue would grow without bound
	}
	if l == kernel.NoLimits() {
		return nil
	}
	return &l
}

// retentionOf returns a topic's effective retention, including its cleanup policy.
func (b *Broker) retentionOf(kt *kernel.Topic) kernel.Retention {
	return kt.Config.Cleanup(b.retentionLimits(kt))
}

// retentionLimits returns a topic's age and size limits, including policies if it is a
// queue.
func (b *Broker) retentionLimits(kt *kernel.Topic) kernel.Retention {
	kind, own, age, bytes := kernel.Classic, kt.Retention, false, false
	switch {
	case kt.Queue != nil:
		if a := argument(kt.Queue.Arguments, "x-"+policy.DedupWindow); a != nil {
			ms, _ := a.Value.(int64)
			own.Dedup = policy.Window(ms)
		}
		kind = kt.Queue.Type
		age = argument(kt.Queue.Arguments, "x-retention") != nil || kt.Config.Has(kernel.RetentionMs) || kind == kernel.Stream
		bytes = argument(kt.Queue.Arguments, "x-retention-bytes") != nil || kt.Config.Has(kernel.RetentionBytes) || kind == kernel.Stream
	case kt.ExpiresAt.IsZero():
		return kt.Retention
	}
	t, ok := b.tenant(kt.Tenant)
	if !ok || kt.Kind != kernel.Plain {
		return own
	}
	effective := t.policies.set.Load().Queue(kt.Name, kind)
	r := effective.Retention(own, age, bytes)
	if kind == kernel.Stream {
		r = effective.StreamRetention(r)
	}
	if kt.Log {
		return longerRetention(r, own)
	}
	return r
}

// sameLimits says whether two limits mean the same.
func sameLimits(a, b *kernel.Limits) bool {
	none := kernel.NoLimits()
	if a == nil {
		a = &none
	}
	if b == nil {
		b = &none
	}
	return reflect.DeepEqual(a, b)
}

// setLimits updates a group's limits if they changed; nil means none.
func (t *tenant) setLimits(ctx context.Context, g *group, l *kernel.Limits) error {
	want := kernel.NoLimits()
	if l != nil {
		want = *l
	}
	if has, _ := g.dataGroup.Limits(g.id); sameLimits(&has, l) {
		return nil
	}
	if err := g.dataGroup.SetLimits(ctx, g.id, want, t.b.catalog.Revision()); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.expireAfter(g, want.Expires)
	return nil
}

// setRetention updates a topic's retention if retentionOf changed.
func (t *tenant) setRetention(ctx context.Context, kt *kernel.Topic) error {
	want := t.b.retentionOf(kt)
	t.mu.Lock()
	tp, ok := t.topics[kt.ID]
	has := ok && tp.retention == want
	t.mu.Unlock()
	if has {
		return nil
	}
	if err := t.b.storeOf(kt.Volatile).SetRetention(ctx, kt.ID, want, t.b.catalog.Revision()); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if tp, ok := t.topics[kt.ID]; ok {
		tp.retention = want
	}
	return nil
}
