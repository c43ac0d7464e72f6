package broker

import (
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/session"
	"github.com/trivium-mq/trivium/kernel/topology"
)

func TestSubscriptionSurvivesLosingReadOnQueue(t *testing.T) {
	b := open(t, t.TempDir())
	admin, device := connect(t, b), userOf(t, b, "device", "", "", ".*")
	declare(t, admin, topology.QueueSpec{Name: "q", Durable: true})
	s, _ := sessionOf(t, device, "device", false, time.Hour)
	subscribeTo(t, s, "q", 1)
	s.Detach(session.Ending{Expiry: time.Hour})
	grant(t, b, "device", "", "", `^amq\.topic$`)
	p := publisher(t, admin)
	p.exchange("", "q", "queued while offline")

	s, _ = sessionOf(t, device, "device", false, time.Hour)
	in := subscribeTo(t, s, "q", 1)
	p.exchange("", "q", "queued while online")
	p.topic("q", "mqtt")
	if got, want := in.wait(t, 1), []string{"mqtt"}; !slices.Equal(got, want) {
		t.Errorf("delivered %q, want %q", got, want)
	}
}

func TestQueueDoesNotShortenLogTopic(t *testing.T) {
	b := open(t, t.TempDir())
	c := connect(t, b)
	if _, err := c.CreateTopic(soon(t), topology.TopicSpec{Name: "log", Partitions: 1, Retention: kernel.RetainWeek}); err != nil {
		t.Fatal(err)
	}
	declare(t, c, topology.QueueSpec{Name: "log", Durable: true, AutoDelete: true, Retention: &kernel.RetainUsed})
	m, err := c.Join(soon(t), kernel.QueueAddress("/", "log"), kernel.ConsumerOptions{}, newInbox())
	if err != nil {
		t.Fatal(err)
	}
	m.Leave()
	if got, ok := c.Topic("log"); !ok || got.Queue != nil || got.Retention != kernel.RetainWeek {
		t.Errorf("topic after its queue auto-deleted = %+v, want no queue and retention %+v", got, kernel.RetainWeek)
	}
}
