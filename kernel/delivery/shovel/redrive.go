package shovel

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
)

// A redrive returns a dead letter to its queue. That is not possible for an MQTT filter, a topic or a stream,
// whose other readers would get the message again, or for a source at another broker. A redrive therefore
// sends such a dead letter of a webhook straight to the webhook's endpoint.

// These headers mark such a dead letter. They are reserved, so a client cannot make up a request. The routing
// key of the dead letter cannot replace the topic, because a/b and a.b have the same one.
const (
	headerWebhook      = kernel.HeaderReserved + "webhook" // see Spec.nameIn
	headerWebhookTopic = kernel.HeaderReserved + "webhook-topic"
)

// markForWebhook adds those headers to r, the dead letter of m, if it needs them.
func (t *shovelTask) markForWebhook(r *kernel.Record, m *Message) {
	removeHeaders(r, headerWebhook, headerWebhookTopic)
	if m.Call == nil {
		return
	}
	if queue, _ := sourceQueue(t.s.cfg.View.State(), t.spec); !t.spec.Source.Remote() && !kernel.IsShare(queue) {
		return
	}

	tenant, _ := t.spec.DeadLetters()
	addHeader(r, headerWebhook, []byte(t.spec.nameIn(tenant)))
	addHeader(r, headerWebhookTopic, []byte(m.Call.Topic))
}

// webhooksOf returns the webhooks whose dead letters go to the queue of e, by their value of headerWebhook.
func (s *Service) webhooksOf(e *Endpoint) map[string]*Spec {
	webhooks := map[string]*Spec{}
	for _, spec := range s.specs(s.cfg.View.State(), topology.ShovelPrefix) {
		if tenant, queue := spec.DeadLetters(); spec.Webhook != nil && tenant == e.Tenant && queue == e.Queue {
			webhooks[spec.nameIn(tenant)] = spec
		}
	}
	return webhooks
}

// webhookOf returns the webhook that a redrive sends a message to, or nil.
func (t *shovelTask) webhookOf(m *Message) *Spec {
	name, _ := reserved(m.View, headerWebhook)
	return t.webhooks[string(name)]
}

// repeatCall describes a dead letter to its webhook. It has a new ID, because the endpoint has answered the old one.
func (t *shovelTask) repeatCall(m *Message, from address) *Call {
	call := t.newCall(m, from)
	topic, _ := reserved(m.View, headerWebhookTopic)
	call.Topic = string(topic)
	call.Sequence = cmp.Or(call.Key, call.Topic)
	return call
}

// redriveTarget sends each message of a redrive to its queue or to its webhook.
type redriveTarget struct {
	s      *Service
	owner  kernel.Owner // of the redrive
	queues Target

	endpoint Target // of the latest webhook, or nil
	webhook  *Spec  // the definition that endpoint was opened with
}

// Send implements Target.
func (t *redriveTarget) Send(ctx context.Context, batch []*Message) error {
	for len(batch) > 0 {
		n := 1
		for n < len(batch) && batch[n].webhook == batch[0].webhook {
			n++
		}
		run := batch[:n]
		batch = batch[n:]

		err := t.sendRun(ctx, run)
		waits := slices.ContainsFunc(run, func(m *Message) bool { return m.Err != nil && !isRefusal(m.Err) })
		if err != nil || waits {
			return err
		}
	}
	return nil
}

// sendRun is Send for messages that have the same Message.webhook.
func (t *redriveTarget) sendRun(ctx context.Context, run []*Message) error {
	if run[0].webhook == nil {
		return t.queues.Send(ctx, run)
	}

	spec, err := t.authorize(run[0].webhook)
	if err != nil {
		for _, m := range run {
			m.Err = Refusal(err)
		}
		return nil
	}

	if t.endpoint == nil || !slices.Equal(spec.encoded, t.webhook.encoded) {
		endpoint, err := dial(&spec.Target, func(uri string) (Target, error) { return t.s.cfg.Remote.OpenTarget(ctx, spec, uri) })
		if err != nil {
			return err
		}
		t.closeEndpoint()
		t.endpoint, t.webhook = endpoint, spec
	}
	return t.endpoint.Send(ctx, run)
}

// authorize returns the current definition of a webhook, if the redrive may call it.
func (t *redriveTarget) authorize(webhook *Spec) (*Spec, error) {
	dir := t.s.cfg.View.Directory()
	spec, ok := t.s.Get(webhook.Tenant, webhook.Name)
	switch {
	case !ok || spec.Webhook == nil:
		return nil, fmt.Errorf("webhook '%s' no longer exists", webhook.Name)
	case t.owner.User() != spec.Owner.User() && !dir.IsAdministrator(t.owner.User()):
		return nil, fmt.Errorf("only its owner or an administrator may send dead letters to webhook '%s'", spec.Name)
	case spec.Stopped:
		return nil, fmt.Errorf("webhook '%s' is stopped", spec.Name)
	}
	return spec, checkOwner(dir, spec)
}

func (t *redriveTarget) closeEndpoint() {
	if t.endpoint != nil {
		t.endpoint.Close()
	}
}

// Close implements Target.
func (t *redriveTarget) Close() {
	t.closeEndpoint()
	t.queues.Close()
}
