package session_test

import (
	"errors"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/delivery/retained"
)

func TestLateWillIsRefusedBehindAnUncommittedStatus(t *testing.T) {
	c := brokertest.Connect(t, brokertest.Open(t, t.TempDir()))
	p := c.Publisher(nil)
	defer p.Close()
	now := kernel.Millis()

	for topic, test := range map[string]struct {
		will retained.LateWill
		want error
	}{
		"status/later":   {retained.LateWill{Connection: c.ID() + 1, SetAt: now - 1}, retained.ErrWillSuperseded},
		"status/earlier": {retained.LateWill{Connection: c.ID() + 1, SetAt: now + 1}, nil},
		"status/own":     {retained.LateWill{Connection: c.ID(), SetAt: now - 1}, nil},
	} {
		record := &kernel.Record{Value: []byte("x"), Timestamp: now}
		_, err := p.Send(topic, record, publish.Options{Retain: true, WillTopic: true}, 0)
		brokertest.Must(t, err)

		wills := brokertest.NewPublisher(t, c)
		_, err = wills.Raw.Send(topic, record, publish.Options{Retain: true, LateWill: &test.will}, 1)
		if err == nil {
			err = wills.Outcomes.Wait(t, 1).Err
		}

		if !errors.Is(err, test.want) {
			t.Errorf("will on %s: got %v, want %v", topic, err, test.want)
		}
	}
}
