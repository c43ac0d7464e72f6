package preview

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/seeds"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/protocols/bridge"
	"github.com/trivium-mq/trivium/protocols/bridge/remote"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

func TestMain(m *testing.M) { brokertest.Main(m) }

const tenant = kernel.DefaultTenant

var (
	queues    = []string{"q0", "q1", "q2"}
	logs      = []string{"q0", "t0", "t1"}
	owners    = []string{"u0", "u1"}
	exchanges = []string{"x0", kernel.ExchangeTopic}
)

func open(t *testing.T) Services {
	bridges := bridge.New(bridge.Config{Remote: remote.Dialer{}})
	b := brokertest.Open(t, t.TempDir(), func(cfg *broker.Config) { cfg.Bridges = bridges })
	return Services{b, bridges.Shovels}
}

// change is made twice: on a copy, and then on the cluster. client is an operator's.
type change func(ctx context.Context, b *broker.Broker, client *topology.Client) error

func pick[T any](random *rand.Rand, values ...T) T { return values[random.IntN(len(values))] }

func errorOf[T any](_ T, err error) error { return err }

// accessChanges returns a random change of each kind that a users.Manager makes.
func accessChanges(random *rand.Rand) map[string]change {
	user, roles := pick(random, owners...), []string{"r"}[:random.IntN(2)]
	pattern := func() string { return pick(random, "", ".*", ".*", ".*", "^q") }
	permission := kernel.Permission{Tenant: tenant, User: user, Configure: pattern(), Write: pattern(), Read: pattern()}
	tags := pick(random, nil, nil, []string{kernel.TagAdministrator})
	denial := kernel.MQTTRule{Deny: true, Actions: kernel.Actions(0).With(kernel.Read), Filter: pick(random, "a/1", "#", "b")}
	denials := []kernel.MQTTRule{denial}[:random.IntN(2)]

	return map[string]change{
		"put user": func(ctx context.Context, b *broker.Broker, _ *topology.Client) error {
			return b.PutUser(ctx, users.UserSpec{Name: user, Tags: tags, Roles: &roles})
		},
		"drop user": func(ctx context.Context, b *broker.Broker, _ *topology.Client) error { return b.DropUser(ctx, user) },
		"drop the last administrator": func(ctx context.Context, b *broker.Broker, _ *topology.Client) error {
			return b.DropUser(ctx, auth.DefaultUser)
		},
		"put role": func(ctx context.Context, b *broker.Broker, _ *topology.Client) error {
			return b.PutRoles(ctx, []kernel.Role{{Name: "r", Rules: []kernel.Rule{{Tenant: tenant, Read: permission.Read, MQTT: denials}}}})
		},
		"drop role": func(ctx context.Context, b *broker.Broker, _ *topology.Client) error { return b.DropRole(ctx, "r") },
		"put permission": func(ctx context.Context, b *broker.Broker, _ *topology.Client) error {
			return b.PutPermission(ctx, permission)
		},
		"drop permission": func(ctx context.Context, b *broker.Broker, _ *topology.Client) error {
			return b.DropPermission(ctx, tenant, user)
		},
		"put topic permission": func(ctx context.Context, b *broker.Broker, _ *topology.Client) error {
			return b.PutTopicPermission(ctx, kernel.TopicPermission{
				Tenant:   tenant,
				User:     user,
				Exchange: kernel.ExchangeTopic,
				Write:    permission.Write,
				Read:     permission.Read,
			})
		},
		"put rules": func(ctx context.Context, b *broker.Broker, _ *topology.Client) error {
			return b.ChangeRules(ctx, users.RuleChange{Tenant: tenant, User: user, Edit: func(s *kernel.RuleSet) { s.MQTT = denials }})
		},
		"revoke": func(ctx context.Context, b *broker.Broker, _ *topology.Client) error {
			return b.RevokeIdentity(ctx, "ext:ca:"+user)
		},
	}
}

// tenantChanges returns a random change of each kind that concerns a whole tenant.
func tenantChanges(random *rand.Rand) map[string]change {
	definition := pick(random, []any{"max-length", random.IntN(8)}, []any{"max-length", random.IntN(8)}, []any{"retention-age", 600000})
	policy := brokertest.PolicyOf(pick(random, "p0", "p1"), pick(random, "^q0$", "^q", "."), kernel.PolicyAll, definition...)
	policy.Operator, policy.Priority = random.IntN(4) == 0, pick(random, policy.Priority, policy.Priority+1)
	quotas := pick(random, nil, kernel.Quotas{kernel.QuotaQueues: 4})

	return map[string]change{
		"put policy": func(ctx context.Context, b *broker.Broker, _ *topology.Client) error {
			return b.Topology.PutPolicy(ctx, policy)
		},
		"drop policy": func(ctx context.Context, b *broker.Broker, _ *topology.Client) error {
			return b.Topology.DropPolicy(ctx, tenant, policy.Operator, policy.Name)
		},
		"put tenant": func(ctx context.Context, b *broker.Broker, _ *topology.Client) error {
			return b.Topology.PutTenant(ctx, kernel.Tenant{Name: "other", Description: policy.Name})
		},
		"set quotas": func(ctx context.Context, b *broker.Broker, _ *topology.Client) error {
			return b.Topology.SetTenantQuotas(ctx, tenant, func(kernel.Quotas) kernel.Quotas { return quotas })
		},
	}
}

// objectChanges returns a random change of each kind that a client makes.
func objectChanges(random *rand.Rand) map[string]change {
	log, exchange, owner := pick(random, logs...), pick(random, exchanges...), kernel.NewOwner(pick(random, owners...))
	topic := topology.TopicSpec{Name: log, Partitions: 1 + random.Int32N(3), Retention: kernel.RetainWeek}
	queue := topology.QueueSpec{Name: pick(random, queues...), Durable: true, Declarer: owner}
	if queue.Name == "q2" {
		queue.Arguments = []kernel.Argument{{Name: "x-dead-letter-exchange", Value: "amq.direct"}} // they reach no queue
	}
	setting := pick(random,
		kernel.ConfigChange{Name: kernel.RetentionMs, Value: pick(random, "600000", "-1", "soon")},
		kernel.ConfigChange{Name: kernel.RetentionMs, Op: kernel.ConfigDelete},
		kernel.ConfigChange{Name: kernel.Placement, Value: kernel.PlacementSpread})
	binding := topology.OwnedBinding{Binding: kernel.Binding{Exchange: exchange, Queue: "q1", Key: "a.#"}}
	binding.Author.Owner = owner

	return map[string]change{
		"declare queue": func(ctx context.Context, _ *broker.Broker, c *topology.Client) error {
			return errorOf(c.DeclareQueue(ctx, queue))
		},
		"delete queue": func(ctx context.Context, b *broker.Broker, c *topology.Client) error {
			if b.Groups == nil {
				_ = b.Topology.TryDeletion(ctx, kernel.QueueAddress(tenant, queue.Name)) // DeleteQueue accepts a missing queue
				return nil
			}
			return errorOf(c.DeleteQueue(ctx, queue.Name, false, false))
		},
		"create topic": func(ctx context.Context, _ *broker.Broker, c *topology.Client) error {
			return errorOf(c.CreateTopic(ctx, topic))
		},
		"update topic": func(_ context.Context, _ *broker.Broker, c *topology.Client) error {
			return c.UpdateTopic(log, new(int64(900000)))
		},
		"configure topic": func(ctx context.Context, _ *broker.Broker, c *topology.Client) error {
			return c.AlterConfig(ctx, topology.KindTopic, log, kernel.ConfigUpdate{Changes: []kernel.ConfigChange{setting}})
		},
		"add partitions": func(_ context.Context, _ *broker.Broker, c *topology.Client) error {
			return c.AddPartitions("t0", topic.Partitions, false)
		},
		"declare exchange": func(ctx context.Context, _ *broker.Broker, c *topology.Client) error {
			return c.DeclareExchange(ctx, kernel.Exchange{Name: "x0", Type: kernel.Fanout, Durable: true})
		},
		"bind": func(_ context.Context, _ *broker.Broker, c *topology.Client) error {
			return c.ImportBindings([]topology.OwnedBinding{binding})
		},
		"put exchange log": func(_ context.Context, _ *broker.Broker, c *topology.Client) error {
			return errorOf(c.PutExchangeLog(topology.ExchangeLogSpec{Exchange: exchange, Topic: topic, Owner: owner}))
		},
		"put route": func(_ context.Context, _ *broker.Broker, c *topology.Client) error {
			return errorOf(c.PutRoute(kernel.TopicRoute{Name: "r", Topic: "t1", Template: "out", Owner: owner}, false))
		},
	}
}

// describe returns the objects of a catalog without what the broker chooses freely.
func describe(s *catalog.State) string {
	var lines []string
	add := func(v ...any) {
		line, _ := json.Marshal(v)                                            // only plain data
		lines = append(lines, strings.ReplaceAll(string(line), "[]", "null")) // a commit does not keep an empty list
	}
	s.Tenants(func(v *kernel.Tenant) { add(v) })
	s.Users(func(v *kernel.User) { add(v) })
	s.Roles(func(v *kernel.Role) { add(v) })
	s.Permissions(func(v *kernel.Permission) { add(v) })
	s.TopicPermissions(func(v *kernel.TopicPermission) { add(v) })
	s.RuleSets(func(v *kernel.RuleSet) { add(v) })
	s.Revocations(func(v *kernel.Revocation) { add(v.User) })
	s.Policies(func(v *kernel.Policy) { add(v, v.Author.Subject()) })
	s.Exchanges(func(v *kernel.Exchange) { add(v) })
	s.ExchangeLogs(func(v *catalog.ExchangeLog) { add(v, v.Owner.Subject()) })
	s.Bindings(func(v *catalog.Binding) { add(v.Binding, v.Author.Subject()) })
	s.Values(topology.ShovelPrefix, func(_ string, value []byte) { add(string(value)) })
	s.ShareGroups(func(v *catalog.ShareGroup) { add(v.Address, v.Owner, v.FromStart, v.Queue, v.Route) })
	s.Topics(func(v *kernel.Topic) {
		topic := *v
		topic.ID = kernel.TopicID{}
		add(topic)
	})
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// lengths returns the ready messages of the declared queues.
func lengths(c *broker.Conn) map[string]int64 {
	found := map[string]int64{}
	for _, name := range queues {
		if info, err := c.Queue(name); err == nil {
			found[name] = info.Ready
		}
	}
	return found
}

func TestPreviewsAgreeWithChanges(t *testing.T) {
	succeeded := map[string]int{}
	seeds.Each(t, 4, func(t *testing.T, random *rand.Rand) {
		now := open(t)
		publisher := brokertest.ConnectAs(t, now.Broker, "u0", ".*", ".*", ".*")
		brokertest.DeclareQueue(t, publisher, topology.QueueSpec{Name: "idle", Durable: true})
		end := shovel.Endpoint{Protocol: shovel.AMQP, Tenant: tenant, Queue: "idle"}
		spec := shovel.Spec{Tenant: tenant, Name: "s", Owner: kernel.NewOwner("u0"), Source: end, Target: end, Parameters: []byte("{}")}
		spec.Target.Queue, spec.Stopped = "q0", true
		brokertest.Must(t, errorOf(now.Shovels.Put(t.Context(), spec, false)))

		for range 250 {
			kinds := pick(random, accessChanges, tenantChanges, objectChanges, objectChanges)(random)
			kind := pick(random, slices.Sorted(maps.Keys(kinds))...)
			if !t.Failed() && checkChange(t, now, kind, kinds[kind]) {
				succeeded[kind]++
			}
		}
	})
	t.Logf("successful changes: %v", succeeded)
}

// checkChange fills the queues, previews a change, makes it, and compares the two. It reports whether the change succeeded.
func checkChange(t *testing.T, now Services, kind string, makeChange change) bool {
	operator, err := now.Operate(kernel.Identity{Tenant: tenant}, kernel.ConnectionInfo{Protocol: "test"})
	brokertest.Must(t, err)
	defer operator.Close()
	if strings.HasSuffix(kind, "policy") {
		for name := range lengths(operator) {
			brokertest.NewPublisher(t, operator).ToExchange("", name, "message")
		}
	}

	tenantView, _ := now.View.Tenant(tenant)
	before, memory, filled := describe(now.View.State()), tenantView.Account().Held(account.Catalog), lengths(operator)
	p := New(now.Broker, now.Shovels)
	previewed := p.AsOperator(tenant, func(c *topology.Client) error { return makeChange(t.Context(), p.After.Broker, c) })
	stops, losses := p.Stops(), p.Losses(t.Context(), tenant)
	if describe(now.View.State()) != before || tenantView.Account().Held(account.Catalog) != memory {
		t.Fatalf("%s: the preview has changed the cluster", kind)
	}

	err = makeChange(t.Context(), now.Broker, operator.Client)
	if fmt.Sprint(previewed) != fmt.Sprint(err) {
		t.Fatalf("%s: the preview has the error %v, and the change %v", kind, previewed, err)
	}
	if got, want := describe(p.After.View.State()), describe(now.View.State()); got != want {
		t.Fatalf("%s: the preview has\n%s\nand the cluster\n%s", kind, got, want)
	}

	sameStop := func(a, b Stop) bool { return a.Stop == b.Stop && !b.IsNew }
	if actual := New(now.Broker, now.Shovels).Stops(); !slices.EqualFunc(stops, actual, sameStop) {
		t.Fatalf("%s: the preview stops %+v, and the change %+v", kind, stops, actual)
	}

	for _, loss := range losses {
		if loss.IsExact {
			filled[loss.Name] -= loss.Messages
		}
	}
	for name, want := range filled {
		if kind != "delete queue" {
			wait.Equal(t, kind+": the messages in "+name, want, func() int64 { return lengths(operator)[name] })
		}
	}
	return err == nil
}

func TestCopyHashesNoPassword(t *testing.T) {
	b := open(t).Copy()

	brokertest.Must(t, b.PutUser(t.Context(), users.UserSpec{Name: "anna", Password: new("secret")}))

	u, err := b.User("anna")
	brokertest.Must(t, err)
	if auth.CheckPassword(u.Password, "secret") || u.Password.Hash == "" {
		t.Errorf("password: got %+v, want one that stands for a hash", u.Password)
	}
}
