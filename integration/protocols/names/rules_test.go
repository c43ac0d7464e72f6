package names

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// An actor is a user and its permissions on the names under test.
type actor struct {
	user
	mqtt   bool // may publish and subscribe to the MQTT topic
	stored bool // may use the queue or Kafka topic
}

// A use is an action by which a protocol first uses a name.
type use string

const (
	declare             use = "declare"
	produce             use = "produce"
	subscribeClean      use = "clean"
	subscribePersistent use = "persistent"
	subscribeShared     use = "shared"
)

type step struct {
	by  actor
	use use
}

func (s step) String() string { return string(s.by.user) + ":" + string(s.use) }

// TestSharedNameRules checks four rules for every order in which AMQP, MQTT and Kafka
// first use a name, each as a full or a restricted user:
//
//  1. With full permissions, one name reaches the same data from all protocols.
//  2. No action of its own lets a user write or read an MQTT topic, or a queue or
//     Kafka topic, on which it has no permissions.
//  3. Delivery from MQTT to MQTT depends on MQTT permissions alone.
//  4. No use disconnects another client, locks it out or shortens its retention.
//
// It runs a fixed sample of the orders, and `make test-orders` runs them all.
func TestSharedNameRules(t *testing.T) { checkSharedNameRules(t, newUser, sampling(20)) }

// TestSharedNameRulesForExternalIdentities runs a sample of the orders with restricted users of the
// HTTP backend.
func TestSharedNameRulesForExternalIdentities(t *testing.T) {
	slow.Skip(t)
	var patterns sync.Map // by user and path
	_, args := harness.StartAuthService(t, func(path string, v url.Values) string {
		pattern, ok := patterns.Load([2]string{v.Get("username"), path})
		return harness.Verdict(!ok || pattern.(*regexp.Regexp).MatchString(cmp.Or(v.Get("routing_key"), v.Get("name"))))
	})

	original := shared
	shared = harness.Start(t, args...).Addresses // no other test runs meanwhile
	t.Cleanup(func() { shared = original })
	checkSharedNameRules(t, func(_ *testing.T, name, resources, topics string) user {
		patterns.Store([2]string{name, "resource"}, regexp.MustCompile(resources))
		patterns.Store([2]string{name, "topic"}, regexp.MustCompile(topics))
		return user(name)
	}, 20)
}

// checkSharedNameRules runs one in so many orders. define has the contract of newUser.
func checkSharedNameRules(t *testing.T, define func(t *testing.T, name, resources, topics string) user, oneIn int) {
	admin := actor{user: full, mqtt: true, stored: true}
	device := actor{user: define(t, "device", mqttOnly, `^plant`), mqtt: true}
	barred := actor{user: define(t, "barred", ".*", `^dev\.`), stored: true}
	worker := actor{user: define(t, "worker", `^(plant|amq\.default$|\$share/)`, ".*"), stored: true}
	actors, creators := []actor{admin, device, barred, worker}, []actor{admin, barred, worker}

	var orders [][]step
	for _, declarer := range creators {
		for _, producer := range creators {
			for _, subscriber := range []actor{admin, device} {
				for _, subscribe := range []use{subscribeClean, subscribePersistent, subscribeShared} {
					a := step{declarer, declare}
					k := step{producer, produce}
					m := step{subscriber, subscribe}
					orders = append(orders, [][]step{{a, k, m}, {a, m, k}, {k, a, m}, {k, m, a}, {m, a, k}, {m, k, a}}...)
				}
			}
		}
	}

	sample := rand.New(rand.NewPCG(1, 1))
	for shape, stem := range []string{"plant", "plant/line"} {
		for _, steps := range orders {
			if sample.IntN(oneIn) != 0 {
				continue
			}
			t.Run(fmt.Sprintf("levels=%d,%v,%v,%v", shape+1, steps[0], steps[1], steps[2]), func(t *testing.T) {
				t.Parallel()
				s := scenario{name: harness.Name(stem), actors: actors}
				for _, step := range steps {
					s.apply(t, step)
				}
				s.write(t)
				s.checkSubscriber(t)
				s.checkStored(t)
			})
		}
	}
}

// A message is one that the broker has accepted.
type message struct {
	by       actor
	protocol string
}

func (m message) body() string { return m.protocol + " by " + string(m.by.user) }

// A scenario is the history of one name.
type scenario struct {
	name   string
	actors []actor

	subscriber actor
	filter     string
	session    *session

	creators  []actor // who declared or produced successfully, in order
	retention time.Duration
	first     []string // the record of the first produce, if it was accepted
	sent      []message
}

// apply performs one first use of the name.
func (s *scenario) apply(t *testing.T, st step) {
	switch st.use {
	case declare:
		if err := st.by.declare(t, s.name, nil); err != nil {
			t.Fatalf("rule 4: %v: got %v, want success", st, err)
		}
		s.creators = append(s.creators, st.by)
	case produce:
		body := "first " + message{st.by, "Kafka"}.body()
		if err := st.by.produce(t, s.name, body); err == nil {
			s.creators, s.first = append(s.creators, st.by), []string{body}
		} else if st.by.mqtt {
			t.Fatalf("rule 4: %v: got %v, want success", st, err)
		}
	default:
		s.subscriber, s.filter = st.by, s.name
		if st.use == subscribeShared {
			s.filter = "$share/g/" + s.name
		}
		s.session = st.by.subscriber(t, s.filter, st.use == subscribeClean)
	}
	if len(s.creators) > 0 {
		before := s.retention
		s.retention = retention(t, s.name)
		if s.retention < before || s.retention == 0 {
			t.Errorf("rule 4: retention after %v: got %v, want more than 0 and at least %v", st, s.retention, before)
		}
	}
}

// write has every actor write over every protocol. The full user comes last, so a
// reader that has its messages also has any that leaked.
func (s *scenario) write(t *testing.T) {
	for _, a := range slices.Backward(s.actors) {
		try := func(protocol string, send func(t *testing.T, name, body string) error) {
			m := message{a, protocol}
			switch err := send(t, s.name, m.body()); {
			case err == nil && !a.stored:
				t.Errorf("rule 2: %s: accepted, want a refusal", m.body())
			case err == nil:
				s.sent = append(s.sent, m)
			case a.user == full:
				t.Errorf("rule 4: %s: got %v, want success", m.body(), err)
			}
		}

		try("AMQP", a.enqueue)
		try("Kafka", a.produce)
		if a.mqtt {
			m := message{a, "MQTT"}
			a.publish(t, s.name, m.body())
			s.sent = append(s.sent, m)
		}
	}
}

// linked reports whether rule 1 applies: a full user created the queue or topic.
func (s *scenario) linked() bool { return s.creators[0].user == full }

// checkSubscriber checks what the MQTT side receives and who may subscribe.
func (s *scenario) checkSubscriber(t *testing.T) {
	want := expectation{}
	for _, m := range s.sent {
		switch {
		case m.protocol == "MQTT":
			want[m.body()] = outcome{rule: 3, copies: 1}
		case !m.by.mqtt || !s.subscriber.stored:
			want[m.body()] = outcome{rule: 2}
			want["first "+m.body()] = outcome{rule: 2}
		case s.linked():
			want[m.body()] = outcome{rule: 1, copies: 1}
		}
	}

	for body, o := range want {
		if o.copies > 0 {
			s.session.await(t, body)
		}
	}

	want.check(t, "the subscriber", s.session.received())
	harness.WaitToken(t, s.session.Unsubscribe(s.filter))

	for _, a := range s.actors {
		late := a.connect(t, harness.Name("late"), true)
		for _, filter := range []string{s.name, "$share/late/" + s.name} {
			if got := late.subscribe(t, filter); got != a.mqtt {
				t.Errorf("rules 2 and 4: %s subscribes to %s: granted %v, want %v", a.user, filter, got, a.mqtt)
			}
		}
		if !a.stored && late.subscribe(t, "$queue/"+s.name) {
			t.Errorf("rule 2: %s subscribes to $queue: granted, want a refusal", a.user)
		}
	}
}

// checkStored checks what the queue and the Kafka topic hold after MQTT has acknowledged.
func (s *scenario) checkStored(t *testing.T) {
	want := expectation{}
	for _, body := range s.first {
		want[body] = outcome{rule: 4, copies: 1}
	}
	for _, m := range s.sent {
		switch {
		case m.protocol != "MQTT":
			want[m.body()] = outcome{rule: 4, copies: 1}
		case !m.by.stored || !s.linked():
			want[m.body()] = outcome{rule: 2}
		default:
			want[m.body()] = outcome{rule: 1, copies: 1}
		}
	}

	for _, a := range s.actors {
		if !a.stored {
			equal(t, "rule 2: messages read by "+string(a.user), append(a.drain(t, s.name), a.fetch(t, s.name)...))
		}
	}

	// Later uses must not have locked the creator out or shown it MQTT messages.
	want.check(t, "the queue", s.creators[0].drain(t, s.name))
	want.check(t, "the Kafka topic", full.fetch(t, s.name))
}

// An expectation maps message bodies to outcomes. The rules leave other messages open.
type expectation map[string]outcome

// An outcome is how often a reader must get a message, and the rule that says so.
type outcome struct{ rule, copies int }

func (e expectation) check(t *testing.T, reader string, got []string) {
	t.Helper()
	copies := map[string]int{}
	for _, body := range got {
		copies[body]++
	}
	for body, want := range e {
		if copies[body] != want.copies {
			t.Errorf("rule %d: %s got %q %d times, want %d", want.rule, reader, body, copies[body], want.copies)
		}
	}
}

// week is Kafka's default retention.
const week = 7 * 24 * time.Hour

// retention returns a topic's retention.ms.
func retention(t *testing.T, name string) time.Duration {
	t.Helper()
	topics, err := kadm.NewClient(full.kafka(t)).DescribeTopicConfigs(limited(t), kafkaName(name))
	harness.Must(t, err)
	harness.Must(t, topics[0].Err)
	for _, c := range topics[0].Configs {
		if c.Key == "retention.ms" {
			ms, err := strconv.ParseInt(c.MaybeValue(), 10, 64)
			harness.Must(t, err)
			return time.Duration(ms) * time.Millisecond
		}
	}

	t.Fatalf("settings of %s: got no retention.ms", name)
	return 0
}
