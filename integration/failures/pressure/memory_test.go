package pressure

import (
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// TestMemoryAlarm: a flood of messages that live in memory raises the alarm
// long before the process is killed for its memory; publishers of all protocols are
// held or refused, consumers drain, and the alarm ends.
func TestMemoryAlarm(t *testing.T) {
	slow.Skip(t)
	const limit = 192 << 20
	b := harness.Start(t, "--memory-limit", "192MiB", "--memory-volatile", "4GiB")
	p := newProducer(t, b.Addresses)
	_, err := p.ch.QueueDeclare("flood", false, true, false, false, nil)
	harness.Must(t, err)
	harness.Declare(t, p.ch, "bound", "a.b")
	t.Cleanup(b.Kill) // must run first, because a blocked publisher cannot close
	const most = 1000 // MiB
	body := harness.Incompressible(1 << 20)
	var sent []*amqp.DeferredConfirmation
	for notified := false; !notified && len(sent) < most; {
		sent = append(sent, p.publish(t, "flood", body))
		select {
		case got := <-p.blocked:
			notified = true
			if !got.Active || got.Reason != "low on memory" {
				t.Errorf("unexpected blocked notification: %+v", got)
			}
		default:
		}
		if n := len(sent) - 2; n >= 0 && !notified { // as a client that waits for its confirms
			select {
			case <-sent[n].Done():
			case got := <-p.blocked:
				notified = true
				if !got.Active {
					t.Errorf("unexpected blocked notification: %+v", got)
				}
			}
		}
	}

	if len(sent) == most {
		t.Fatal("no alarm")
	}
	if !b.HasAlarm(t) {
		t.Error("the health check knows of no alarm")
	}
	b.API().Expect(t, 503, "GET", "aliveness-test/%2F", nil)
	if used := b.Resident(t); used > 2*limit {
		t.Errorf("%d MiB are resident, the limit is %d MiB", used>>20, limit>>20)
	}

	held := p.publish(t, "flood", []byte("held"))
	acknowledged := blockedMQTT(t, b.Addresses, "a/b")
	refusedKafka(t, b.Addresses, "log")
	patient := retryingKafka(t, b.Addresses, "log")
	unconfirmed(t, held)

	_, ch := b.DialAMQP(t)
	harness.Must(t, ch.Qos(10, 0, false))
	from, err := ch.Consume("flood", "", false, false, false, false, nil)
	harness.Must(t, err)
	drain(t, from, len(sent)+1) // the last ones are stored when the alarm has ended
	if got := harness.Receive(t, p.blocked); got.Active {
		t.Errorf("unexpected blocked notification: %+v", got)
	}

	confirmed(t, held)
	acknowledged()
	harness.Must(t, harness.Receive(t, patient))
	wait.For(t, "the end of the alarm", func() bool { return !b.HasAlarm(t) })
}
