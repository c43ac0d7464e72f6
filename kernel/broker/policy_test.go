package broker

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/metacache"
	"github.com/trivium-mq/trivium/kernel/policy"
	"github.com/trivium-mq/trivium/kernel/topology"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// TestPolicyAppliesToExistingQueues checks that a policy applies to existing queues and
// records, and that deleting it restores the old limits.
func TestPolicyAppliesToExistingQueues(t *testing.T) {
	b := open(t, t.TempDir())
	c := connect(t, b)
	declare(t, c, topology.QueueSpec{Name: "orders", Durable: true})
	declare(t, c, topology.QueueSpec{Name: "volatile"})
	declare(t, c, topology.QueueSpec{Name: "dead", Durable: true})
	p := publisher(t, c)
	for i := range 10 {
		p.exchange("", "orders", fmt.Sprint(i))
		p.exchange("", "volatile", fmt.Sprint(i))
	}
	pol := policyOf("trim", "^(orders|volatile)$", kernel.PolicyQueues,
		"max-length", 3, "dead-letter-exchange", "", "dead-letter-routing-key", "dead")
	putPolicy(t, b, pol)
	until(t, "both are trimmed", func() bool { return ready(b, "orders") == 3 && ready(b, "volatile") == 3 && ready(b, "dead") == 14 })
	p.exchange("", "orders", "10")
	until(t, "the next one drops the first", func() bool { return ready(b, "orders") == 3 && ready(b, "dead") == 15 })
	dropPolicy(t, b, "trim")
	p.exchange("", "orders", "11")
	until(t, "nothing limits it", func() bool { return ready(b, "orders") == 4 })
	_, in := consumeFrom(t, c, "orders", kernel.ConsumerOptions{}, 4)
	if got := fmt.Sprint(in.wait(t, 4)); got != "[8 9 10 11]" {
		t.Errorf("kept %s", got)
	}
	if placed(t, b, "orders") != kernel.NoLimits() {
		t.Error("limits are left")
	}
}

// TestPolicyAppliesToNewQueues checks that a policy applies to queues that are later
// declared, created by a publish, or declared on a topic.
func TestPolicyAppliesToNewQueues(t *testing.T) {
	b := open(t, t.TempDir())
	c := connect(t, b)
	policies := func(queue string) policy.Effective {
		addr, _ := c.Address(queue)
		return c.Tenant().QueuePolicies(metacache.Lookup(b.View.State(), addr))
	}
	putPolicy(t, b, policyOf("all", "", kernel.PolicyQueues, "max-length", 7))
	operator := policyOf("bound", "^b", kernel.PolicyQueues, "max-length", 5)
	operator.Operator = true
	putPolicy(t, b, operator)
	quorum := policyOf("quorum", "late", kernel.PolicyQuorumQueues, "delivery-limit", 3)
	quorum.Priority = 1
	putPolicy(t, b, quorum)

	declare(t, c, topology.QueueSpec{Name: "a", Durable: true})
	declare(t, c, topology.QueueSpec{Name: "b", Exclusive: true, Arguments: []kernel.Argument{{Name: "x-max-length", Value: int64(6)}}})
	declare(t, c, topology.QueueSpec{Name: "small", Arguments: []kernel.Argument{{Name: "x-max-length", Value: int64(2)}}})
	publisher(t, c).exchange("", "late", "1")
	declare(t, c, topology.QueueSpec{Name: "$share/s/a", Durable: true})
	for queue, want := range map[string]int64{"a": 7, "b": 5, "small": 2, "late": 7, "$share/s/a": 7} {
		if got := placed(t, b, queue).MaxLength; got != want {
			t.Errorf("%s: %d, want %d", queue, got, want)
		}
	}
	if policies("late").Policy.Name != "all" {
		t.Error("a queue that a publish made is listed without its policy")
	}
	declare(t, c, topology.QueueSpec{Name: "late", Durable: true, Type: kernel.Quorum})
	if l := placed(t, b, "late"); l.MaxLength != kernel.Unlimited || l.DeliveryLimit != 3 {
		t.Errorf("declared at last: %+v", l)
	}
	if e := policies("b"); e.Policy.Name != "all" || e.Operator.Name != "bound" || len(e.Definition()) != 1 || e.Definition()[0].Value != int64(5) {
		t.Errorf("listed: %+v", e)
	}
	// Policies apply only to queues.
	if _, err := c.CreateTopic(soon(t), topology.TopicSpec{Name: "log", Partitions: 1, Retention: kernel.RetainWeek}); err != nil {
		t.Fatal(err)
	}
	consumeFrom(t, c, "$share/g/log", kernel.ConsumerOptions{Create: true}, 0)
	if l := placed(t, b, "$share/g/log"); l != kernel.NoLimits() {
		t.Errorf("a group of a topic: %+v", l)
	}
	if policies("$share/g/log").Policy != nil {
		t.Error("a group of a topic is listed with a policy")
	}
}

func TestAlternateExchangeByPolicy(t *testing.T) {
	dir := t.TempDir()
	b := open(t, dir)
	c := connect(t, b)
	for _, x := range []kernel.Exchange{
		{Name: "x", Type: kernel.Direct, Durable: true}, {Name: "rest", Type: kernel.Fanout, Durable: true},
		{Name: "own", Type: kernel.Direct, Durable: true, Arguments: []kernel.Argument{{Name: kernel.ArgAlternate, Value: "nowhere"}}},
	} {
		if err := c.DeclareExchange(soon(t), x); err != nil {
			t.Fatal(err)
		}
	}
	declare(t, c, topology.QueueSpec{Name: "q", Durable: true})
	bind(t, c, "rest", "q", "")
	p := publisher(t, c)
	check := func(p *pub, want ...int) {
		t.Helper()
		for i, x := range []string{"x", "own", "amq.direct", "later"} {
			if got := p.exchange(x, "k", x); got != want[i] {
				t.Errorf("%s: %d, want %d", x, got, want[i])
			}
		}
	}
	later := kernel.Exchange{Name: "later", Type: kernel.Direct, Durable: true}
	putPolicy(t, b, policyOf("ae", "^(x|own|later|amq.direct)$", kernel.PolicyExchanges, "alternate-exchange", "rest"))
	if err := c.DeclareExchange(soon(t), later); err != nil {
		t.Fatal(err)
	}
	check(p, 1, 0, 1, 1)
	if c.Tenant().Policies().Exchange("x").Name != "ae" || c.Tenant().Policies().Exchange("rest") != nil {
		t.Error("listed otherwise")
	}
	c.Close()
	shut(t, b)
	b = open(t, dir)
	p = publisher(t, connect(t, b))
	check(p, 1, 0, 1, 1)
	dropPolicy(t, b, "ae")
	check(p, 0, 0, 0, 0)
}

// TestStartFinishesPolicies checks that a restart applies a policy change that reached the
// catalog but not the queues before a crash.
func TestStartFinishesPolicies(t *testing.T) {
	dir := t.TempDir()
	b := open(t, dir)
	c := connect(t, b)
	declare(t, c, topology.QueueSpec{Name: "q", Durable: true})
	declare(t, c, topology.QueueSpec{Name: "was", Durable: true})
	putPolicy(t, b, policyOf("old", "^was$", kernel.PolicyQueues, "max-length", 1, "retention-age", 5000))
	was, _ := c.Tenant().Table().Topic(kernel.Plain, "was")
	retention := func() kernel.Retention {
		for _, info := range storeOf(t, b, was.Topic).Topics() {
			if info.ID == was.ID {
				return info.Partitions[0].Retention
			}
		}
		return kernel.Retention{}
	}
	if got := retention(); got.Age != 5*time.Second {
		t.Errorf("retention %+v", got)
	}
	p := publisher(t, c)
	for i := range 5 {
		p.exchange("", "q", fmt.Sprint(i))
	}
	b.host.Close()
	_, err := b.Controller.Do(soon(t), catalog.PutPolicy{Policy: policyOf("p", "^q$", kernel.PolicyQueues, "max-length", 2)},
		catalog.DropPolicy{Tenant: "/", Name: "old"})
	if err != nil {
		t.Fatal(err)
	}
	shut(t, b)
	b = open(t, dir)
	if l := placed(t, b, "q"); l.MaxLength != 2 {
		t.Errorf("limits %+v", l)
	}
	if l := placed(t, b, "was"); l != kernel.NoLimits() {
		t.Errorf("limits of a dropped policy %+v", l)
	}
	if got := retention(); got != kernel.RetainDay {
		t.Errorf("retention of a dropped policy %+v", got)
	}
	until(t, "it is trimmed", func() bool { return ready(b, "q") == 2 })
	if list := b.Topology.Policies(); len(list) != 1 || list[0].Name != "p" {
		t.Errorf("%+v", list)
	}
}

func TestExpiryByPolicy(t *testing.T) {
	const hour = int64(time.Hour / time.Millisecond)
	var ahead atomic.Int64
	b := open(t, t.TempDir(), func(c *Config) { c.Now = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) } })
	c := connect(t, b)
	declare(t, c, topology.QueueSpec{Name: "a", Durable: true})
	declare(t, c, topology.QueueSpec{Name: "b", Durable: true, Arguments: []kernel.Argument{{Name: "x-expires", Value: 3 * hour}}})
	// pass advances the clock, has the leader check both queues, and returns those that are left.
	pass := func(d time.Duration) (left string) {
		ahead.Add(int64(d))
		for _, name := range []string{"a", "b"} {
			topic, _ := c.Topic(name)
			_, err := b.Groups.Ops(topic.Location).DeleteIdle(soon(t), &datagrouppb.ShareGroup{Topic: topic.ID[:], Group: []byte(name)})
			must(t, err)
			if _, ok := c.Topic(name); ok {
				left += name
			}
		}
		return left
	}
	pass(2 * time.Hour)
	putPolicy(t, b, policyOf("p", "", kernel.PolicyQueues, "expires", int(2*hour)))
	if got := pass(90 * time.Minute); got != "ab" {
		t.Fatalf("queues left = %q, want both: the time before the policy must not count", got)
	}
	dropPolicy(t, b, "p")
	if got := pass(time.Hour); got != "ab" {
		t.Fatalf("queues left = %q, want both: the policy was deleted", got)
	}
	if got := pass(3 * time.Hour); got != "a" {
		t.Errorf("queues left = %q, want only the one without x-expires", got)
	}
}

// TestDeclareWhilePoliciesChange checks that every queue ends up with the current policy,
// in any order of declarations and policy changes.
func TestDeclareWhilePoliciesChange(t *testing.T) {
	b := open(t, t.TempDir())
	c := connect(t, b)
	p := publisher(t, c)
	var wg sync.WaitGroup
	const rounds = 30
	wg.Go(func() {
		for i := range rounds {
			if err := b.Topology.PutPolicy(soon(t), policyOf("p", "^q", kernel.PolicyQueues, "max-length", i+1)); err != nil {
				t.Error(err)
			}
		}
	})
	for w := range 3 {
		wg.Go(func() {
			for i := range rounds {
				name := fmt.Sprintf("q%d.%d", w, i)
				q := topology.QueueSpec{Name: name, Durable: w > 0}
				if _, err := c.DeclareQueue(soon(t), q); err != nil {
					t.Error(err)
				}
			}
		})
	}
	for i := range rounds { // provisional, then declared
		name := fmt.Sprintf("q3.%d", i)
		p.exchange("", name, "1")
		declare(t, c, topology.QueueSpec{Name: name, Durable: true})
	}
	wg.Wait()
	for _, q := range b.Status.Queues("/") {
		if got := placed(t, b, q.Name).MaxLength; got != rounds {
			t.Errorf("%s: %d", q.Name, got)
		}
	}
}

func TestPoliciesRefused(t *testing.T) {
	b := open(t, t.TempDir())
	wantCode(t, b.Topology.PutPolicy(soon(t), policyOf("p", "(", kernel.PolicyAll, "max-length", 1)), kernel.CodeInvalid)
	wantCode(t, b.Topology.PutPolicy(soon(t), policyOf("p", strings.Repeat("a", 5000), kernel.PolicyAll, "max-length", 1)), kernel.CodeInvalid)
	p := policyOf("p", "", kernel.PolicyAll, "max-length", 1)
	p.Tenant = "none"
	wantCode(t, b.Topology.PutPolicy(soon(t), p), kernel.CodeNotFound)
	wantCode(t, b.Topology.DropPolicy(soon(t), "/", false, "none"), kernel.CodeNotFound)
	_, err := b.Topology.Policy("/", true, "none")
	wantCode(t, err, kernel.CodeNotFound)
}

// BenchmarkPolicyOfManyQueues puts a policy that changes 10,000 queues.
func BenchmarkPolicyOfManyQueues(b *testing.B) {
	br := open(b, b.TempDir())
	c := connect(b, br)
	const n = 10_000
	var wg sync.WaitGroup
	for w := range 100 {
		wg.Go(func() {
			for i := range n / 100 {
				if _, err := c.DeclareQueue(br.ctx, topology.QueueSpec{Name: fmt.Sprintf("q%d.%d", w, i), Durable: true}); err != nil {
					b.Error(err)
				}
			}
		})
	}
	wg.Wait()
	round := 0
	for b.Loop() {
		round++
		if err := br.Topology.PutPolicy(br.ctx, policyOf("p", "^q", kernel.PolicyQueues, "max-length", round)); err != nil {
			b.Fatal(err)
		}
	}
}
