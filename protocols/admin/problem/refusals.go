package problem

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
)

// outageTime is how long a node must have been unable to serve valid clients before the problem is reported as an error
// instead of a warning. A failover or a restart takes less time.
const outageTime = 15 * time.Second

// RefusalNoTLS is the reason for refusing a client that speaks its protocol without TLS at a TLS listener.
const RefusalNoTLS kernel.RefusalReason = "no_tls"

// RefusalUntrusted is the reason for a TLS handshake that the client has ended because of the node's certificate.
const RefusalUntrusted kernel.RefusalReason = "untrusted_certificate"

// refusalTexts holds the end of the title and the advice for each reason.
var refusalTexts = map[kernel.RefusalReason]struct{ title, advice string }{
	kernel.RefusalDenied:    {"are denied", "Correct the client's credentials or what it asks for, or grant the permission."},
	kernel.RefusalQueueFull: {"are refused by a full queue", fullAdvice},
	kernel.RefusalLimit: {"are refused by a limit",
		"If the load is intended, raise the setting or quota that the clients are told. If there is none, correct the clients."},
	kernel.RefusalUnavailable: {"cannot be served",
		"Remove the cause. Other problems may give its details."},
	kernel.RefusalWaiting: {"wait for long",
		"Lower the load, or raise the quota if one is the cause, or check the disks and processors of the nodes."},
	clientevent.RefusalMissingTopic: {"name a missing topic",
		"Create the topic, or correct its name in the client."},
	clientevent.RefusalProtocolError: {"are closed for protocol errors",
		"Correct what the client sends. The client events list each such client."},
	RefusalNoTLS: {"without TLS are refused at a TLS port",
		"Turn TLS on in the client. If the address is none of your clients, it may be a port scanner."},
	RefusalUntrusted: {"fail because the client rejects the node's certificate",
		"Give the client the CA that has signed the certificate, and let it connect to one of the certificate's names."},
	kernel.RefusalOther: {"are refused", "Correct the client, or create what it uses."},
}

// ofRefusals returns one problem for each operation, reason and tenant among the recent refusals of all nodes.
func (s *Service) ofRefusals(nodes []*statuspb.NodeFigures) (list []Problem) {
	type key struct {
		operation kernel.RefusedOperation
		reason    kernel.RefusalReason
		tenant    string
	}
	sums := map[key]kernel.RecentRefusals{}
	outages := map[key]bool{}
	for _, n := range nodes {
		for _, m := range n.Refusals {
			recent := m.Kernel()
			k := key{recent.Example.Operation, recent.Example.Reason, recent.Example.Tenant}
			if k.reason == clientevent.RefusalMissingTopic && s.queueOrTopic(k.tenant, recent.Example.Object) != (Object{}) {
				continue // the topic has been created since
			}

			// The duration is checked for each node separately. In a rolling restart every node refuses clients
			// briefly, and together those refusals would look like one long outage.
			if k.reason == kernel.RefusalUnavailable && recent.Last.Sub(recent.First) >= outageTime {
				outages[k] = true
			}
			if earlier, ok := sums[k]; ok {
				recent = addRefusals(earlier, recent)
			}
			sums[k] = recent
		}
	}

	for k, recent := range sums {
		p := s.describeRefusals(&recent)
		if outages[k] {
			p.Severity = Error
		}
		list = append(list, p)
	}
	return list
}

// addRefusals combines the refusals of two nodes. The result keeps the more recent of the two examples.
func addRefusals(a, b kernel.RecentRefusals) kernel.RecentRefusals {
	if b.Last.After(a.Last) {
		a, b = b, a
	}
	a.Count += b.Count
	a.First = earliest(a.First, b.First)
	return a
}

// describeRefusals turns a count of similar refusals into a warning that quotes one example.
func (s *Service) describeRefusals(r *kernel.RecentRefusals) Problem {
	e := &r.Example
	texts, known := refusalTexts[e.Reason]
	if !known {
		texts = refusalTexts[kernel.RefusalOther]
	}

	p := Problem{
		Kind:     Refusals,
		Severity: Warning,
		Tenant:   e.Tenant,
		Name:     refusalName(e.Operation, e.Reason),
		Since:    r.First,
		Title:    capitalized(fmt.Sprintf("%s %s", pluralOf(e.Operation), texts.title)),
		Object:   cmp.Or(s.queueOrTopic(e.Tenant, e.Object), s.exchange(e.Tenant, e.Object)),
		Advice:   cmp.Or(narrowedAdvice(e), texts.advice),
		user:     e.User,
	}
	what := fmt.Sprintf("It has happened %s.", counted(r.Count, "time"))
	p.Message = what + example("user", e.User, "client", e.Client) + fmt.Sprintf(" Cause: %s.", e.Text)
	if e.Tenant != "" {
		p.Public = Text{what, texts.advice}
	}
	return p
}

// narrowedAdvice returns the advice of a refusal, unless its command would let the user read all of
// kernel.ExchangeTopic, and so every MQTT topic. A rule for some MQTT topics also allows a binding. The refusal does not
// have the binding's key, so the operator has to supply the filter.
func narrowedAdvice(r *kernel.Refusal) string {
	allowAll := kernel.Command(r.Tenant, []string{"rule", "allow"}, r.User, "read", "exchange", kernel.ExchangeTopic)
	if r.Object != kernel.ExchangeTopic || !strings.HasSuffix(r.Advice, allowAll) {
		return r.Advice
	}

	return "No rule gives the user read access to the exchange. A rule for the exchange would open every MQTT topic, " +
		"so allow only the topics that the client binds, such as 'sensors/+/temp' for the key 'sensors.*.temp'. " +
		"If this client should have them, replace FILTER and run: " +
		kernel.Command(r.Tenant, []string{"rule", "allow"}, r.User, "read", "mqtt", "FILTER")
}

func refusalName(operation kernel.RefusedOperation, reason kernel.RefusalReason) string {
	return string(operation) + "_" + string(reason)
}

func pluralOf(operation kernel.RefusedOperation) string {
	switch operation {
	case kernel.RefusedPublish:
		return "publishes"
	case kernel.RefusedRequest:
		return "declarations and other requests"
	}
	return string(operation) + "s"
}

// withoutRepeatedRefusals removes the Refusals problems that another problem in the list already explains in more
// detail. For example, a FullQueue problem replaces the problem about the publishes that the same queue refused.
func withoutRepeatedRefusals(list []Problem) []Problem {
	type cause struct {
		name, tenant, user string
		object             Object
	}
	full := refusalName(kernel.RefusedPublish, kernel.RefusalQueueFull)
	denied := refusalName(kernel.RefusedPublish, kernel.RefusalDenied)

	explained := map[cause]bool{}
	for _, p := range list {
		switch {
		case p.Kind == FullQueue:
			explained[cause{name: full, tenant: p.Tenant, object: p.Object}] = true
		case p.Kind == Discards && p.Name == kernel.DiscardPublishDenied.String():
			explained[cause{name: denied, tenant: p.Tenant, user: p.user}] = true
		}
	}

	return slices.DeleteFunc(list, func(p Problem) bool {
		byObject := cause{name: p.Name, tenant: p.Tenant, object: p.Object}
		byUser := cause{name: p.Name, tenant: p.Tenant, user: p.user}
		return p.Kind == Refusals && (explained[byObject] || explained[byUser])
	})
}
