package problem

import (
	"context"
	"fmt"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// takeOver returns the advice that precedes the command with which a user takes over a blocked object. That is the
// given advice, unless the owner was deleted and the object has kept no permissions.
func takeOver(owner kernel.Owner, advice string) string {
	if owner.Orphaned() && !access.IsKept(owner) {
		return "Its user was deleted, and a new user of that name does not inherit it. Take it over with "
	}
	return advice
}

// ofExchangeLogs returns the exchange logs that lack a permission. A log that an explicit denial stops is only a
// warning.
func (s *Service) ofExchangeLogs(context.Context) (list []Problem) {
	dir := s.broker.View.Directory()
	s.broker.View.State().ExchangeLogs(func(l *catalog.ExchangeLog) {
		if topology.ExchangeLogRights(dir, l) != nil {
			return
		}

		denied := dir.OwnerRights(l.Owner, l.Tenant, "").ExchangeLog(l.Exchange, l.Topic).Rule.Denies()
		message := fmt.Sprintf("The log of exchange '%s' omits all messages, "+
			"because user '%s' no longer exists, or may not read the exchange or write to topic '%s'.",
			l.Exchange, l.Owner.User(), l.Topic)
		list = append(list, Problem{
			Kind:     ExchangeLog,
			Severity: errorIf(!denied),
			Tenant:   l.Tenant,
			Name:     l.Exchange,
			Message:  message,
			Title:    "An exchange log is blocked",
			Object:   Object{ExchangeObject, l.Exchange},
			Public: Text{
				"It omits all messages, because its owner lacks a permission.",
				"Take it over with `trivium exchange log`.",
			},
			Advice: takeOver(l.Owner, "Grant the missing right, or take the log over with ") + "your own permissions. To do that, run: " +
				kernel.Command(l.Tenant, []string{"exchange", "log"}, l.Exchange),
		})
	})
	return list
}

// ofRoutes returns the topic routes that are blocked, route nothing or have skipped records. A route without a leader
// shows as a missing quorum.
func (s *Service) ofRoutes(ctx context.Context) (list []Problem) {
	state := s.broker.View.State()
	var routes []status.ShareGroup
	for _, t := range s.broker.View.Tenants() {
		t.Routes().Each(func(g *catalog.ShareGroup) {
			if topic, ok := state.TopicByID(g.Topic); ok {
				routes = append(routes, status.ShareGroup{Address: g.Address, Topic: topic, Spec: g})
			}
		})
	}

	s.broker.Status.MeasureShareGroups(ctx, routes, nil)
	for _, g := range routes {
		err := g.Stats.GetRoute().GetBlocked().Err()
		if err == nil {
			if g.Stats.GetRoute().GetRejectedSince() != 0 {
				list = append(list, rejectingRoute(g.Spec.Route, g.Stats.Route))
			} else if skipped := g.Stats.GetRoute().GetSkipped(); skipped != nil {
				list = append(list, skippingRoute(g.Spec.Route, skipped))
			}
			continue
		}

		r := g.Spec.Route
		message := fmt.Sprintf("Route '%s' of user '%s' is blocked: %v.", r.Name, r.Owner.User(), err)
		list = append(list, Problem{
			Kind:     Route,
			Severity: errorIf(g.Stats.GetRoute().GetStuck()),
			Tenant:   r.Tenant,
			Name:     r.Name,
			Message:  message,
			Title:    "A route is blocked",
			Object:   Object{RouteObject, r.Name},
			Public:   Text{fmt.Sprintf("Route '%s' is blocked.", r.Name), "See the cause with `trivium route describe`."},
			Advice: takeOver(r.Owner,
				"Remove the cause; the route then continues. If its user lacks a permission, take it over with ") +
				"your own permissions. To do that, run: " + setRouteCommand(r),
		})
	}
	return list
}

// setRouteCommand returns the command that sets a route again as it is. It repeats every setting, because the command
// resets those that it is not given.
func setRouteCommand(r *kernel.TopicRoute) string {
	words := []string{"route", "set", fmt.Sprintf("--qos=%d", r.QoS)}
	if r.ToExchange {
		words = append(words, "--exchange="+r.Exchange)
	}
	if r.Retain {
		words = append(words, "--retain=true")
	}
	if r.DeadLetter != "" {
		words = append(words, "--dead-letter="+r.DeadLetter)
	}
	return kernel.Command(r.Tenant, words, r.Name, r.Topic, r.Template)
}

// keepRejectedAdvice returns the sentence that gives a dead-letter queue to the route that has discarded a record, after a
// space. It returns "" if the route has been deleted, or has such a queue.
func (s *Service) keepRejectedAdvice(from *kernel.DiscardSource) (advice string) {
	tenant, ok := s.broker.View.Tenant(from.Tenant)
	if !ok {
		return ""
	}

	tenant.Routes().Each(func(g *catalog.ShareGroup) {
		if g.Address.Group != from.Queue || g.Route.DeadLetter != "" {
			return
		}
		advice = addDeadLetterQueueAdvice(*g.Route)
	})
	return advice
}

func addDeadLetterQueueAdvice(route kernel.TopicRoute) string {
	route.DeadLetter = route.Name + ".failed"
	return " To keep such records in a queue, and to make the route use your own permissions, run: " +
		kernel.Command(route.Tenant, []string{"queue", "create"}, route.DeadLetter) + " && " + setRouteCommand(&route)
}

// skippingRoute describes a route that has skipped records which it could not publish.
func skippingRoute(r *kernel.TopicRoute, skipped *statuspb.SkippedRecords) Problem {
	summary := fmt.Sprintf("Route '%s' has skipped %s that it could not publish. The latest is at offset %d of partition %d of topic '%s'.",
		r.Name, counted(skipped.Count, "record"), skipped.Offset, skipped.Partition, r.Topic)
	advice := "Correct the producer or the route's template, and publish the records again. They stay in their topic for its retention."
	if r.DeadLetter == "" {
		advice += addDeadLetterQueueAdvice(*r)
	}

	return Problem{
		Kind:     Route,
		Severity: Warning,
		Tenant:   r.Tenant,
		Name:     r.Name,
		Title:    "A route has skipped records",
		Object:   Object{RouteObject, r.Name},
		Since:    time.UnixMilli(skipped.Since),
		Message:  fmt.Sprintf("%s Cause: %v.", summary, skipped.Reason.Err()),
		Public:   Text{summary, "See the cause with `trivium route describe`."},
		Advice:   advice,
	}
}

// rejectingRoute describes a route that keeps rejecting records, and routes none.
func rejectingRoute(r *kernel.TopicRoute, stats *statuspb.Route) Problem {
	summary := fmt.Sprintf("Route '%s' rejects all records.", r.Name)
	return Problem{
		Kind:     Route,
		Severity: Warning,
		Tenant:   r.Tenant,
		Name:     r.Name,
		Title:    "A route completes nothing",
		Object:   Object{RouteObject, r.Name},
		Since:    time.UnixMilli(stats.RejectedSince),
		Message:  fmt.Sprintf("%s Last error: %v.", summary, stats.LastRejection.Err()),
		Public:   Text{summary, "See the cause with `trivium route describe`."},
		Advice:   "Correct the producer or the route's template, or grant the permission. The records stay in their topic.",
	}
}

func (s *Service) allShovels() (specs []*shovel.Spec) {
	for _, t := range s.broker.View.Tenants() {
		specs = append(specs, s.shovels.List(t.Name())...)
	}
	return specs
}

// ofShovels returns the shovels and moves that are blocked, wait for a password, or have messages refused or set aside.
func (s *Service) ofShovels(ctx context.Context) (list []Problem) {
	specs := s.allShovels()
	deadLetters := s.measureQueuesOf(ctx, specs, (*shovel.Spec).DeadLetters)
	otherwise := s.measureQueuesOf(ctx, specs, (*shovel.Spec).OtherwiseQueue)
	for i, state := range s.shovels.States(ctx, specs) {
		spec := specs[i]
		if state.State == shovel.Running && state.RefusedSince != 0 {
			list = append(list, refusedShovel(spec, &state))
		}
		n := deadLetters[spec].GetMeasure().Count(statuspb.Ready)
		if n > 0 && (state.DeadLettered > 0 || spec.DeadLetterQueue == "") {
			// a named queue may have other senders
			list = append(list, shovelWithDeadLetters(spec, n, state.LastRefusal))
		}
		n = otherwise[spec].GetMeasure().Count(statuspb.Ready)
		if n > 0 && state.Filtered > 0 && otherwise[spec].ConsumerCount == 0 {
			list = append(list, shovelWithUnmatched(spec, n))
		}
		if state.FailsToAnnounce() {
			list = append(list, silentShovel(spec, state.Reason))
		} else if state.State == shovel.Running && state.Reason != "" {
			list = append(list, delayedShovel(spec, state.Reason))
		}
		if state.State != shovel.Blocked && !spec.LacksPassword() {
			continue
		}

		list = append(list, Problem{
			Kind:     Shovel,
			Severity: errorIf(state.Stuck || spec.LacksPassword()),
			Tenant:   spec.Tenant,
			Name:     spec.Name,
			Title:    "A shovel is blocked",
			Object:   Object{ShovelObject, spec.Name},
			Message:  fmt.Sprintf("Shovel '%s' of user '%s' is blocked: %s.", spec.Name, spec.Owner.User(), state.Reason),
			// it may quote a message
			Public: Text{fmt.Sprintf("Shovel '%s' is blocked.", spec.Name), "See the cause with `trivium shovel describe`."},
			Advice: takeOver(spec.Owner,
				"Remove the cause; the shovel then continues. If its user lacks a permission, take it over with ") +
				"`trivium shovel set`, and repeat all its settings, because that command replaces them. For details, run: " +
				kernel.Command(spec.Tenant, []string{"shovel", "describe"}, spec.Name),
		})
	}
	return list
}

// delayedShovel describes a shovel at which some keys keep failing while the others are delivered.
func delayedShovel(spec *shovel.Spec, reason string) Problem {
	return Problem{
		Kind:     Shovel,
		Severity: Warning,
		Tenant:   spec.Tenant,
		Name:     spec.Name,
		Title:    "A shovel cannot deliver some messages",
		Object:   Object{ShovelObject, spec.Name},
		Message:  fmt.Sprintf("Shovel '%s' of user '%s' cannot deliver some messages: %s.", spec.Name, spec.Owner.User(), reason),
		Public: Text{
			fmt.Sprintf("Shovel '%s' cannot deliver some messages.", spec.Name),
			"See the cause with `trivium shovel describe`.",
		},
		Advice: "Repair the endpoint, or limit the attempts with dest-max-attempts in `trivium shovel set`. " +
			"Repeat the shovel's other settings there, because that command replaces them. " +
			"The shovel is blocked once src-prefetch-count messages wait.",
	}
}

// refusedShovel describes a shovel whose target keeps refusing messages, and takes none.
func refusedShovel(spec *shovel.Spec, state *shovel.Status) Problem {
	summary := fmt.Sprintf("The target of shovel '%s' refuses all messages.", spec.Name)
	return Problem{
		Kind:     Shovel,
		Severity: Warning,
		Tenant:   spec.Tenant,
		Name:     spec.Name,
		Title:    "A shovel completes nothing",
		Object:   Object{ShovelObject, spec.Name},
		Since:    time.UnixMilli(state.RefusedSince),
		Message:  fmt.Sprintf("%s Last error: %s.", summary, state.LastRefusal),
		Public:   Text{summary, "See the cause with `trivium shovel describe`."},
		Advice: "Check the target, and the shovel's address, secret and certificates. To keep the messages at the source meanwhile, run: " +
			kernel.Command(spec.Tenant, []string{"shovel", "stop"}, spec.Name),
	}
}

// measureQueuesOf measures the queue that queueOf names for each shovel, if that queue exists.
func (s *Service) measureQueuesOf(
	ctx context.Context,
	specs []*shovel.Spec,
	queueOf func(*shovel.Spec) (tenant, queue string),
) map[*shovel.Spec]*statuspb.ShareGroup {
	var owners []*shovel.Spec
	var queues []status.ShareGroup
	for _, spec := range specs {
		if queue, ok := s.broker.Status.Queue(queueOf(spec)); ok {
			owners = append(owners, spec)
			queues = append(queues, queue)
		}
	}

	s.broker.Status.MeasureShareGroups(ctx, queues, nil)
	stats := make(map[*shovel.Spec]*statuspb.ShareGroup, len(queues))
	for i, queue := range queues {
		stats[owners[i]] = queue.Stats
	}
	return stats
}

// shovelWithUnmatched describes a shovel whose otherwise queue has n messages and no consumer.
func shovelWithUnmatched(spec *shovel.Spec, n int64) Problem {
	tenant, queue := spec.OtherwiseQueue()
	summary := fmt.Sprintf("Shovel '%s' has %s in its otherwise queue '%s', which has no consumer.", spec.Name, messages(n), queue)
	return Problem{
		Kind:     Shovel,
		Severity: Warning,
		Tenant:   spec.Tenant,
		Name:     spec.Name,
		Title:    "A shovel has set messages aside",
		Object:   Object{ShovelObject, spec.Name},
		Message:  fmt.Sprintf("%s Its condition is: %.500v", summary, spec.Filter),
		Public:   Text{summary, "See its condition with `trivium shovel describe`."},
		Advice: "Look at the messages, and then consume or purge them. If the condition was wrong, correct it and run: " +
			kernel.Command(tenant, []string{"queue", "redrive"}, queue),
	}
}

// silentShovel describes a running shovel that fails to keep its state topic.
func silentShovel(spec *shovel.Spec, reason string) Problem {
	summary := fmt.Sprintf("Shovel '%s' cannot tell the other broker that its link is up", spec.Name)
	return Problem{
		Kind:     Shovel,
		Severity: Warning,
		Tenant:   spec.Tenant,
		Name:     spec.Name,
		Title:    "A shovel cannot keep its state topic",
		Object:   Object{ShovelObject, spec.Name},
		Message:  fmt.Sprintf("%s: %s.", summary, reason),
		Public:   Text{summary + ".", "See the cause with `trivium shovel describe`."},
		Advice:   "Check that the other broker is reachable, accepts a second connection, and lets the login publish to the state topic.",
	}
}

// shovelWithDeadLetters describes a shovel whose dead-letter queue has n messages. lastRefusal may be empty.
func shovelWithDeadLetters(spec *shovel.Spec, n int64, lastRefusal string) Problem {
	tenant, queue := spec.DeadLetters()
	message := fmt.Sprintf("Shovel '%s' has %s in its dead-letter queue '%s'.", spec.Name, messages(n), queue)
	if lastRefusal != "" {
		message += fmt.Sprintf(" Last error: %s.", lastRefusal)
	}
	return Problem{
		Kind:     Shovel,
		Severity: Warning,
		Tenant:   spec.Tenant,
		Name:     spec.Name,
		Title:    "A shovel has dead letters",
		Object:   Object{ShovelObject, spec.Name},
		Message:  message,
		Public: Text{
			fmt.Sprintf("Shovel '%s' could not deliver %s.", spec.Name, messages(n)),
			"See the cause with `trivium shovel describe`.",
		},
		Advice: "Remove the cause. Then purge that queue, or, to send its messages again, run: " +
			kernel.Command(tenant, []string{"queue", "redrive"}, queue),
	}
}
