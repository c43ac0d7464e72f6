package problem

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// stoppedBinding is a binding whose owner may read nothing that it matches.
type stoppedBinding struct {
	*catalog.Binding
	cause access.Decision
}

// destination identifies the queue or exchange that a binding leads to.
type destination struct {
	tenant, name string
	isExchange   bool
}

// ofBindings returns one problem for each destination with a stopped binding that needs attention. A denial that only
// keeps messages from the binding's owner works as intended, and is not reported. It is an error if another user
// consumes the queue and misses those messages too. Otherwise a binding whose owner was deleted is a warning, because
// no change of that user's rules can start it again.
func (s *Service) ofBindings(ctx context.Context) (list []Problem) {
	stopped := s.stoppedBindings()
	consumers := s.consumersOf(ctx, stopped)
	for to, bindings := range stopped {
		harmsOthers := func(b stoppedBinding) bool {
			return slices.ContainsFunc(consumers[to], func(user string) bool {
				return b.Author.Orphaned() || user != b.Author.User()
			})
		}
		if i := slices.IndexFunc(bindings, harmsOthers); i >= 0 {
			list = append(list, s.describeBinding(bindings[i], Error))
		} else if i := slices.IndexFunc(bindings, func(b stoppedBinding) bool { return b.Author.Orphaned() }); i >= 0 {
			list = append(list, s.describeBinding(bindings[i], Warning))
		}
	}
	return list
}

func (s *Service) stoppedBindings() map[destination][]stoppedBinding {
	dir, stopped := s.broker.View.Directory(), map[destination][]stoppedBinding{}
	s.broker.View.State().Bindings(func(b *catalog.Binding) {
		if d := dir.Author(b.Author, b.Tenant).PartOfBinding(b.Binding, b.ByRule); !d.Allowed {
			to := destination{b.Tenant, b.Queue, b.ToExchange}
			stopped[to] = append(stopped[to], stoppedBinding{b, d})
		}
	})
	return stopped
}

// consumersOf returns the users who consume from each queue among some destinations, in any share group.
func (s *Service) consumersOf(ctx context.Context, stopped map[destination][]stoppedBinding) map[destination][]string {
	var groups []status.ShareGroup
	for to := range stopped {
		if !to.isExchange {
			groups = append(groups, s.broker.Status.ShareGroupsOfTopic(to.tenant, to.name)...)
		}
	}
	if len(groups) == 0 {
		return nil
	}

	s.broker.Status.MeasureShareGroups(ctx, groups, &statuspb.Detail{Consumers: maxExaminedConsumers})
	users := map[destination][]string{}
	for i, consumers := range s.broker.Status.ConsumersOf(ctx, groups) {
		to := destination{tenant: groups[i].Address.Tenant, name: groups[i].Address.Topic}
		for _, c := range consumers {
			users[to] = append(users[to], string(c.Connection.User))
		}
	}
	return users
}

// maxExaminedConsumers is how many consumers of a share group are looked at for another user.
const maxExaminedConsumers = 100

func (s *Service) describeBinding(b stoppedBinding, severity Severity) Problem {
	owner := fmt.Sprintf("user '%s'", b.Author.User())
	if b.Author.Orphaned() {
		owner = "the deleted " + owner
	}
	message := fmt.Sprintf("The binding '%s' of %s carries no messages. It needs %s.",
		topology.BindingName(&b.Binding.Binding), owner, b.cause.Explain())
	if severity == Error {
		message += " Another user consumes the queue, and misses them."
	}

	object, words := s.queueOrTopic(b.Tenant, b.Queue), []string{"binding", "create", "--key=" + b.Key}
	if b.ToExchange {
		object, words = s.exchange(b.Tenant, b.Queue), append(words, "--to-exchange")
	}
	arguments := fieldtable.ObjectOf(b.Arguments) // without them, the command would create another binding
	for _, name := range slices.Sorted(maps.Keys(arguments)) {
		value, _ := json.Marshal(arguments[name]) // ObjectOf returns values for JSON
		words = append(words, fmt.Sprintf("--argument=%s=%s", name, value))
	}

	return Problem{
		Kind:     Binding,
		Severity: severity,
		Tenant:   b.Tenant,
		Name:     b.Queue,
		Title:    "A binding has stopped",
		Object:   object,
		Message:  message,
		Public:   Text{"A denial keeps its owner from reading its source.", "Take it over by binding again."},
		Advice: "Delete it, or take it over. To do that as a user who may read its source, run: " +
			kernel.Command(b.Tenant, words, b.Exchange, b.Queue),
	}
}
