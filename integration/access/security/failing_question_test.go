package security

import (
	"fmt"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestQuestionThatAlwaysFailsDelaysOnlyItsConnection(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	var failures atomic.Int64
	_, args := harness.StartAuthService(t, func(_ string, v url.Values) string {
		if v.Get("routing_key") == "odd" {
			failures.Add(1)
			return "error"
		}
		return "allow"
	})
	b := harness.Start(t, append(args, "--auth-http-timeout", "2s")...)
	uri := "amqp://app:secret@" + b.AMQP
	stalled, err := amqp.Dial(uri)
	harness.Must(t, err)
	ch, err := stalled.Channel()
	harness.Must(t, err)

	harness.Must(t, ch.Publish("amq.topic", "odd", false, false, amqp.Publishing{}))

	// A question is tried at most five times before the connection rests, so this covers two rests.
	wait.For(t, "the first failure", func() bool { return failures.Load() > 0 })
	for deadline := time.Now().Add(3 * harness.Timeout); failures.Load() <= 10 && time.Now().Before(deadline); {
		other, err := amqp.Dial(uri)
		if err != nil {
			t.Fatalf("another login of the user: got %v, want no error", err)
		}
		harness.Must(t, other.Close())
		<-time.After(100 * time.Millisecond)
	}
}

func TestListingReusesDenialsButANamedTopicDoesNot(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	var questions atomic.Int64
	var isGranted atomic.Bool
	_, args := harness.StartAuthService(t, func(_ string, v url.Values) string {
		isForeign := strings.HasPrefix(v.Get("name"), "foreign")
		if isForeign {
			questions.Add(1)
		}
		return harness.Verdict(!isForeign || isGranted.Load())
	})
	b := harness.Start(t, append(args, "--auth-http-cache-ttl", "1h")...)
	_, ch := b.DialAMQP(t)
	harness.Declare(t, ch, "own")
	for i := range 40 {
		harness.Declare(t, ch, fmt.Sprint("foreign", i))
	}
	c := b.DialKafka(t, kgo.SASL(plain.Auth{User: "anna", Pass: "secret"}.AsMechanism()))
	metadata := func(topics []kmsg.MetadataRequestTopic) []kmsg.MetadataResponseTopic {
		resp, err := (&kmsg.MetadataRequest{Topics: topics}).RequestWith(t.Context(), c.SeedBrokers()[0])
		harness.Must(t, err)
		return resp.Topics
	}
	metadata(nil)
	asked := questions.Load()
	isGranted.Store(true)
	<-time.After(1100 * time.Millisecond) // the age of the denials is the subject

	listed := metadata(nil)

	if again := questions.Load() - asked; len(listed) != 1 || again != 0 {
		t.Errorf("second listing: got %d topics after %d questions, want 1 after none", len(listed), again)
	}
	if got := metadata([]kmsg.MetadataRequestTopic{{Topic: new("foreign0")}})[0].ErrorCode; got != 0 {
		t.Errorf("named topic with a new right: got the error code %d, want 0", got)
	}
}

func TestCommandsDoNotBlameThePasswordForAnUnansweredLogin(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	_, args := harness.StartAuthService(t, func(_ string, v url.Values) string {
		if v.Get("username") == "wrong" {
			return "deny"
		}
		return "error"
	})
	b := harness.Start(t, args...)

	for protocol, address := range map[string]string{"amqp": b.AMQP, "amqp10": b.AMQP, "mqtt": b.MQTT, "kafka": b.Kafka} {
		for user, isUnanswered := range map[string]bool{"app": true, "wrong": false} {
			out, code := harness.Command(t, 6*harness.Timeout,
				"pub", "t", "m", "--protocol", protocol, "--server", address, "--user", user, "--password", "p")

			if code == 0 || strings.Contains(out, "without an answer") != isUnanswered {
				t.Errorf("pub over %s as %s: got code %d and %q, want a failure with unanswered = %t",
					protocol, user, code, out, isUnanswered)
			}
		}
	}
}

func TestListingAsksAboutManyTopicsAtOnce(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	const atOnce = 16
	var asked sync.Map // by topic
	var topics atomic.Int64
	answer := make(chan struct{})
	_, args := harness.StartAuthService(t, func(_ string, v url.Values) string {
		if name := v.Get("name"); strings.HasPrefix(name, "foreign") {
			if _, isKnown := asked.LoadOrStore(name, true); !isKnown {
				topics.Add(1)
			}
			<-answer
		}
		return harness.Verdict(true)
	})
	defer close(answer)
	b := harness.Start(t, append(args, "--auth-http-timeout", "1m")...)
	_, ch := b.DialAMQP(t)
	for i := range 2 * atOnce {
		harness.Declare(t, ch, fmt.Sprint("foreign", i))
	}
	c := b.DialKafka(t, kgo.SASL(plain.Auth{User: "anna", Pass: "secret"}.AsMechanism()))

	go (&kmsg.MetadataRequest{}).RequestWith(t.Context(), c.SeedBrokers()[0]) //nolint:errcheck // it ends with the test

	wait.AtLeast(t, "topics with an open question", atOnce, func() int { return int(topics.Load()) })
}
