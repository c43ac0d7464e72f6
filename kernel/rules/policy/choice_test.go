package policy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

var queueTypes = []kernel.QueueType{kernel.Classic, kernel.Quorum, kernel.Stream}

// takenBy has the types of queue that take a policy with a key. The values are those of RabbitMQ 4.2.5, with which
// TestEffectivePoliciesMatchRabbitMQ compares the broker. That release refuses new policies with the keys of mirroring.
var takenBy = map[string]string{
	"alternate-exchange":            "classic quorum stream",
	"consumer-timeout":              "classic quorum stream",
	"dead-letter-exchange":          "classic quorum",
	"dead-letter-routing-key":       "classic quorum",
	"dead-letter-strategy":          "quorum",
	"delivery-limit":                "quorum",
	"expires":                       "classic quorum",
	"initial-cluster-size":          "stream",
	"max-age":                       "stream",
	"max-in-memory-bytes":           "quorum",
	"max-in-memory-length":          "quorum",
	"max-length":                    "classic quorum",
	"max-length-bytes":              "classic quorum stream",
	"message-ttl":                   "classic quorum",
	"overflow":                      "classic quorum",
	"queue-leader-locator":          "classic quorum stream",
	"queue-master-locator":          "classic",
	"queue-mode":                    "classic",
	"queue-version":                 "classic quorum stream",
	"stream-filter-size-bytes":      "classic quorum stream",
	"stream-max-segment-size-bytes": "stream",
	"target-group-size":             "quorum",

	"ha-mode":                "classic",
	"ha-params":              "classic",
	"ha-promote-on-failure":  "classic",
	"ha-promote-on-shutdown": "classic",
	"ha-sync-batch-size":     "classic quorum stream",
	"ha-sync-mode":           "classic",
}

// twoPolicies returns a policy "first" with a definition, above a policy "next" that suits every type.
func twoPolicies(operator bool, definition []kernel.Argument) *Set {
	return New([]*kernel.Policy{
		{Name: "first", Operator: operator, ApplyTo: kernel.PolicyQueues, Priority: 1, Definition: definition},
		{Name: "next", Operator: operator, ApplyTo: kernel.PolicyQueues, Definition: define("max-length-bytes", 7)},
	})
}

func TestQueuePassesOverAPolicyWithAnUnsuitableKey(t *testing.T) {
	for key, types := range takenBy {
		for _, queueType := range queueTypes {
			want := "next"
			if strings.Contains(types, queueType.String()) {
				want = "first"
			}

			for _, operator := range []bool{false, true} {
				got := twoPolicies(operator, define(key, 1)).Choose(Subject{Kind: Queue, Type: queueType}, operator)
				if got.Name != want {
					t.Errorf("policy of a %s queue with the key %s, operator %t: got %s, want %s",
						queueType, key, operator, got.Name, want)
				}
			}
		}
	}
}

func TestPolicyWithAKeyThatRabbitMQLacksSuitsEveryQueue(t *testing.T) {
	for _, key := range []string{
		"order-by", "data-group",
		"delayed-retry-type", "delayed-retry-min", "delayed-retry-max", "delayed-retry-multiplier",
	} {
		set := twoPolicies(false, define(key, 1, "delivery-limit", 3, "ha-mode", "all"))

		for _, queueType := range queueTypes {
			if got := set.Choose(Subject{Kind: Queue, Type: queueType}, false); got.Name != "first" {
				t.Errorf("policy of a %s queue with the key %s: got %s, want first", queueType, key, got.Name)
			}
		}
	}
}

func TestKeyOfTheLogPutsNoOtherKeyIntoEffect(t *testing.T) {
	for _, key := range []string{"retention-age", "retention-bytes", "deduplication-window"} {
		set := twoPolicies(false, define(key, 1, "delivery-limit", 3, "max-length", 10))

		if got := set.Choose(Subject{Kind: Queue, Type: kernel.Classic}, false); got.Name == "first" {
			t.Errorf("policy of a classic queue with the key %s: got first, want it passed over", key)
		}
	}
}

func TestGroupsThatRabbitMQLacksPassOverNoPolicy(t *testing.T) {
	set := twoPolicies(false, define("delivery-limit", 3, "dead-letter-exchange", "x"))

	for _, kind := range []Kind{DeclaredGroup, KafkaGroup, MQTTGroup, Topic} {
		if got := set.Choose(Subject{Kind: kind, Type: kernel.Classic}, false); got.Name != "first" {
			t.Errorf("policy of kind %d: got %s, want first", kind, got.Name)
		}
	}
}

func TestOnlyKeysThatActAreEffective(t *testing.T) {
	effective := Effective{Policy: &kernel.Policy{Definition: define(
		"alternate-exchange", "x", "consumer-timeout", 1, "data-group", 1,
		"dead-letter-exchange", "x", "delivery-limit", 1, "ha-mode", "all",
		"max-age", "1D", "max-length-bytes", 1, "order-by", "key", "overflow", "reject-publish-dlx", "retention-age", 1,
	)}}

	for subject, want := range map[Subject]string{
		{Kind: Queue, Type: kernel.Classic}:         "[consumer-timeout data-group dead-letter-exchange max-length-bytes order-by overflow retention-age]",
		{Kind: Queue, Type: kernel.Quorum}:          "[consumer-timeout data-group dead-letter-exchange delivery-limit max-length-bytes order-by retention-age]",
		{Kind: Queue, Type: kernel.Stream}:          "[data-group max-age max-length-bytes retention-age]",
		{Kind: DeclaredGroup, Type: kernel.Classic}: "[consumer-timeout dead-letter-exchange max-length-bytes order-by overflow]",
		{Kind: KafkaGroup}:                          "[dead-letter-exchange order-by]",
		{Kind: MQTTGroup}:                           "[order-by]",
		{Kind: Topic}:                               "[data-group]",
	} {
		var keys []string
		for _, a := range effective.Acting(subject) {
			keys = append(keys, a.Name)
		}

		if got := fmt.Sprint(keys); got != want {
			t.Errorf("keys of %+v: got %s, want %s", subject, got, want)
		}
	}
}
