package admin

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/match"
)

// matchPolicy returns the handler that reports what a policy would match, without setting the policy. The report needs
// no filtering: it names only queues, topics and exchanges of the path's tenant, and the caller can list all of those.
func matchPolicy(operator bool) handler[api.PutPolicyRequest, *match.Report] {
	return func(c *caller, req *api.PutPolicyRequest) (*match.Report, error) {
		c.refusalRecorded = true // this is only a preview, so its errors are not recorded as refusals
		p, err := req.Body.Policy(req.VHost, operator, req.Name)
		if err != nil {
			return nil, err
		}

		p.Author = c.policyAuthor(p.Tenant)
		if err := c.guardPolicy(req.LossGuard, p); err != nil {
			return nil, err
		}

		report, err := match.Policy(c.ctx, c.s.broker.View, p)
		return &report, err
	}
}

func matchRules(c *caller, req *api.RulesRequest) (*match.Report, error) {
	c.refusalRecorded = true
	req.Body.VHost, req.Body.User = req.VHost, req.User
	set, err := req.Body.Parse()
	if err != nil {
		return nil, err
	}
	return c.matchRules(set, ""), nil
}

func matchRoleRules(c *caller, req *api.RoleRulesRequest) (*match.Report, error) {
	c.refusalRecorded = true
	set, err := parseRoleRules(req)
	if err != nil {
		return nil, err
	}
	return c.matchRules(set, req.Name), nil
}

func (c *caller) matchRules(set kernel.RuleSet, role string) *match.Report {
	return new(match.Rules(c.ctx, c.s.broker.View, match.RuleQuery{
		Rules:          set,
		Role:           role,
		Authenticators: c.s.broker.Authenticators(),
		Stored:         storedObjects{c},
		Topology:       c.s.topology,
	}))
}

// storedObjects implements match.Stored for an administrator.
type storedObjects struct{ c *caller }

func (s storedObjects) KafkaNames(ctx context.Context, tenant string, resource kernel.ResourceType) (names []string, _ error) {
	if resource == kernel.ResourceTransactionalID {
		found, err := s.c.s.broker.Transactions.List(ctx, tenant, transaction.Query{})
		for i := range found {
			names = append(names, found[i].ID)
		}
		return names, err
	}

	found, err := s.c.s.broker.ConsumerGroups.ListOffsets(ctx, tenant)
	for i := range found {
		names = append(names, found[i].Name)
	}
	return names, err
}

// RetainedTopics lists only what the administrator's own permissions let it browse.
func (s storedObjects) RetainedTopics(ctx context.Context, tenant, filter string, fn func(topic string) bool) error {
	conn, err := s.c.connect(tenant)
	if err != nil {
		return nil // the administrator has no access to the tenant
	}
	defer conn.Close()

	err = s.c.s.broker.Retained.Browse(ctx, conn.Client, filter, "", func(topic string, _ *kernel.Record) bool {
		return fn(topic)
	})
	if kernel.CodeOf(err) == kernel.CodeAccessRefused {
		return nil
	}
	return err
}

func (s storedObjects) Exceeds(t *kernel.Topic, bytes int64) bool {
	topics := []status.Topic{{Topic: t}}
	s.c.s.status.MeasureTopics(context.WithoutCancel(s.c.ctx), topics) // a comparison may exceed the request's timeout
	space := topics[0].Stats.GetSpace()
	return topics[0].Stats == nil || space.GetDisk()+space.GetBucket() > bytes
}

func matchRevocation(c *caller, req *api.UserPath) (*match.Report, error) {
	if err := users.CheckExternalUser(req.User); err != nil {
		return nil, err
	}

	has, err := storedObjects{c}.Activity(req.User)
	if err != nil {
		return nil, err
	}
	return new(match.Revocation(c.ctx, c.s.broker.View, req.User, c.s.broker.Authenticators(), has)), nil
}

func (s storedObjects) Activity(user string) (has match.Activity, _ error) {
	c := s.c
	for _, x := range c.connections(&statuspb.ConnectionsRequest{User: []byte(user)}) {
		has.Connections = append(has.Connections, string(x.Name))
	}

	l, err := newSessionList(c, &api.ListMQTTSessionsRequest{User: user}, api.ListOptions{})
	if err != nil {
		return has, err
	}
	deadline := time.Now().Add(match.MaxTime)
	for err == nil && !l.done() && len(has.Sessions) < maxIdentitySessions && time.Now().Before(deadline) {
		var sessions []status.Session
		sessions, err = l.next(maxIdentitySessions)
		for _, s := range c.describeSessions(sessions, false) {
			has.Sessions = append(has.Sessions, s.ClientID)
		}
	}
	has.Partial = !l.done() || len(l.scan.Missing) > 0
	return has, nil
}
