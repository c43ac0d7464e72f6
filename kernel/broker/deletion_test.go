package broker

import (
	"bytes"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/consumergroup"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/session"
	"github.com/trivium-mq/trivium/kernel/topology"
)

// warnings collects a broker's log.
type warnings struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (w *warnings) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text.Write(p)
}

func (w *warnings) await(t *testing.T, text string) {
	t.Helper()
	until(t, "the log contains "+text, func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return strings.Contains(w.text.String(), text)
	})
}

func topicNamed(t *testing.T, c *Conn, name string) *kernel.Topic {
	t.Helper()
	topic, ok := c.Topic(name)
	if !ok {
		t.Fatalf("topic %s does not exist, want it kept", name)
	}
	return topic
}

// fetchFrom reads a topic as a Kafka consumer without a group does.
func fetchFrom(t *testing.T, c *Conn, name string) {
	t.Helper()
	r := &datagroup.LogRead{MaxBytes: 1 << 20, Parts: make([]datagroup.LogPart, 1)}
	r.Parts[0].Topic = topicNamed(t, c, name).ID
	c.ReadLogs(soon(t), r)
	must(t, r.Parts[0].Err)
}

func commitTo(t *testing.T, c *Conn, name string) {
	t.Helper()
	must(t, c.CommitOffsets(epochOf(t, c), "readers", []consumergroup.Offset{{Topic: topicNamed(t, c, name).ID}}))
}

func openKafkaShareGroup(t *testing.T, c *Conn, name string) {
	t.Helper()
	must(t, c.OpenShareGroup(topology.ShareGroupSpec{Group: "workers", Topic: topicNamed(t, c, name).ID, MaxDeliveries: 5}))
}

func declareAudit(t *testing.T, c *Conn, name string) {
	t.Helper()
	declare(t, c, topology.QueueSpec{Name: "$share/audit/" + name, Durable: true})
}

func TestAnyReadMakesProvisionalQueuePermanent(t *testing.T) {
	var clock clockAt
	var log warnings
	dir := t.TempDir()
	configure := func(c *Config) {
		c.Now = clock.now
		c.Logger = zerolog.New(&log)
	}
	b := open(t, dir, configure)
	c := connect(t, b)
	p := publisher(t, c)
	reads := map[string]func(*testing.T, *Conn, string){
		"fetch": fetchFrom, "commit": commitTo, "kafka-share": openKafkaShareGroup, "amqp-share": declareAudit,
	}
	for name, read := range reads {
		p.exchange("", name, "1")
		read(t, c, name)
	}
	p.exchange("", "unread", "1")
	p.exchange("", "unread", "2")
	clock.pass(t, b, 25*time.Hour)
	log.await(t, `"queue":"unread","messages":2`)
	until(t, "the discarded messages are counted", func() bool { return b.Node.Discards.Count(kernel.DiscardDeleted) == 2 })

	shut(t, b)
	b = open(t, dir, configure)
	clock.pass(t, b, 25*time.Hour)
	for name := range reads {
		if got := ready(b, name); got != 1 {
			t.Errorf("queue %s has %d messages after two days, want 1", name, got)
		}
	}
}

func TestDeletedQueueLeavesTopicToItsOtherUsers(t *testing.T) {
	type step func(t *testing.T, c *Conn, name string)
	uses := []struct {
		name          string
		before, after step // the declaration
		stays         bool
		age           time.Duration // the topic's retention afterwards
	}{
		{name: "unused"},
		{name: "fetched without a group", after: fetchFrom},
		{name: "consumer group deleted", after: func(t *testing.T, c *Conn, name string) {
			commitTo(t, c, name)
			must(t, c.DeleteOffsets(epochOf(t, c), "readers"))
		}},
		{name: "created as a topic", stays: true, age: 48 * time.Hour, before: func(t *testing.T, c *Conn, name string) {
			_, err := c.CreateTopic(soon(t), topology.TopicSpec{Name: name, Partitions: 1, Retention: kernel.Retention{Age: 48 * time.Hour}})
			must(t, err)
		}},
		{name: "configured as a topic", stays: true, age: kernel.RetainWeek.Age, after: func(t *testing.T, c *Conn, name string) {
			update := kernel.ConfigUpdate{Changes: []kernel.ConfigChange{{Name: kernel.MaxMessageBytes, Value: "5000"}}}
			must(t, c.AlterConfig(soon(t), topology.KindTopic, name, update))
		}},
		{name: "committed offsets", stays: true, age: kernel.RetainWeek.Age, after: commitTo},
		{name: "assigned member", stays: true, age: kernel.RetainWeek.Age, after: func(t *testing.T, c *Conn, name string) {
			must(t, c.b.ConsumerGroups.PutMetadata(soon(t), coordinatorEpoch(t, c.b, "/"), "readers", []byte(name)))
			fetchFrom(t, c, name)
		}},
		{name: "Kafka share group", stays: true, age: kernel.RetainWeek.Age, after: openKafkaShareGroup},
		{name: "AMQP share group", stays: true, age: kernel.RetainDay.Age, after: declareAudit},
	}
	for _, way := range []string{"delete", "x-expires", "auto-delete"} {
		for _, use := range uses {
			t.Run(way+"/"+use.name, func(t *testing.T) {
				var clock clockAt
				b := open(t, t.TempDir(), func(c *Config) {
					c.Now = clock.now
					c.GroupMembers = func(topic []byte) []kernel.GroupMember {
						return []kernel.GroupMember{{Assignment: map[string][]int32{string(topic): {0}}}}
					}
				})
				c := connect(t, b)
				if use.before != nil {
					use.before(t, c, "q")
				}
				spec := expiring("q", hour)
				spec.AutoDelete = way == "auto-delete"
				declare(t, c, spec)
				bind(t, c, "amq.direct", "q", "key")
				p := publisher(t, c)
				p.exchange("", "q", "old")
				if use.after != nil {
					use.after(t, c, "q")
				}
				if got := b.Topology.PreviewDeletion(soon(t), kernel.QueueAddress("/", "q")).Topic; got == use.stays {
					t.Errorf("the preview deletes the topic: %v, want %v", got, !use.stays)
				}

				switch way {
				case "delete":
					_, err := c.DeleteQueue(soon(t), "q", false, false)
					must(t, err)
				case "x-expires":
					clock.pass(t, b, 2*time.Hour)
				default:
					m, _ := consumeFrom(t, c, "q", kernel.ConsumerOptions{}, 0)
					m.Leave()
				}
				until(t, "the queue is deleted", func() bool {
					_, ok := b.Status.Queue("/", "q")
					return !ok
				})
				if got := hasQueue(b, "q"); got != use.stays {
					t.Fatalf("the topic exists: %v, want %v", got, use.stays)
				}
				if !use.stays {
					return
				}

				permanent := topicNamed(t, c, "q").Log
				if got := c.Tenant().Table().HasBinding(kernel.Binding{Exchange: "amq.direct", Queue: "q", Key: "key"}); got != permanent {
					t.Errorf("the binding exists: %v, want %v", got, permanent)
				}
				if got := declare(t, c, spec).Ready; got != 0 {
					t.Errorf("the redeclared queue has %d messages, want 0", got)
				}
				p.exchange("", "q", "new")
				topic := topicNamed(t, c, "q")
				if inQueue, inLog := ready(b, "q"), storeOf(t, b, topic).Length(topic.ID); inQueue != 1 || inLog != 2 {
					t.Errorf("got %d messages in the queue and %d in the log, want 1 and 2", inQueue, inLog)
				}
				if got := topic.Retention.Age; got != use.age {
					t.Errorf("retention = %v, want %v", got, use.age)
				}
			})
		}
	}
}

func TestLastShareGroupLeavesTopicToConsumerGroup(t *testing.T) {
	c := connect(t, open(t, t.TempDir()))
	declare(t, c, topology.QueueSpec{Name: "q", Durable: true})
	declareAudit(t, c, "q")
	_, err := c.DeleteQueue(soon(t), "q", false, false)
	must(t, err)
	commitTo(t, c, "q")
	_, err = c.DeleteQueue(soon(t), "$share/audit/q", false, false)
	must(t, err)
	if topic := topicNamed(t, c, "q"); topology.IsTemporary(topic) {
		t.Errorf("topic = %+v, want a permanent one", topic)
	}
}

func TestAutomaticDeletionsLogDiscardedMessages(t *testing.T) {
	var clock clockAt
	var log warnings
	b := open(t, t.TempDir(), func(c *Config) {
		c.Now = clock.now
		c.Logger = zerolog.New(&log)
	})
	c := connect(t, b)
	p := publisher(t, c)

	declare(t, c, topology.QueueSpec{Name: "auto", Durable: true, AutoDelete: true})
	p.exchange("", "auto", "1")
	m, _ := consumeFrom(t, c, "auto", kernel.ConsumerOptions{}, 0)
	m.Leave()
	log.await(t, `"queue":"auto","messages":1`)

	declare(t, c, expiring("expires", hour))
	p.exchange("", "expires", "1")
	clock.pass(t, b, 2*time.Hour)
	log.await(t, `"queue":"expires","messages":1`)

	s, _ := sessionOf(t, connect(t, b), "device", false, time.Hour)
	subscribeTo(t, s, "a/#", 1)
	subscribeTo(t, s, "$share/g/b/#", 1)
	s.Detach(session.Ending{Expiry: time.Hour})
	p.topic("a/1", "1")
	p.topic("b/1", "1")
	clock.add(2 * time.Hour)
	sessionOf(t, connect(t, b), "device", false, time.Hour)
	log.await(t, `"session":"device","messages":1`)
	log.await(t, `"queue":"$share/g/b/#","messages":1`)
	until(t, "the discarded messages are counted", func() bool { return b.Node.Discards.Count(kernel.DiscardDeleted) == 4 })
}
