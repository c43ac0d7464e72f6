package differential

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

type object = map[string]any

// policyKey is a key of RabbitMQ's policies.
type policyKey struct {
	values   []any
	operator bool // operator policies accept it
	// idleOn has the types of queue on which the key has no effect in Trivium, which therefore does not show it.
	idleOn []string
}

var queueTypes = []string{"classic", "quorum", "stream"}

var policyKeys = map[string]policyKey{
	"alternate-exchange":            {[]any{"x"}, false, queueTypes},
	"consumer-timeout":              {[]any{600000, 900000}, false, []string{"stream"}},
	"dead-letter-exchange":          {[]any{"x", "y"}, false, nil},
	"dead-letter-routing-key":       {[]any{"k"}, false, nil},
	"dead-letter-strategy":          {[]any{"at-most-once", "at-least-once"}, false, nil},
	"delivery-limit":                {[]any{-1, 3, 30}, true, nil},
	"expires":                       {[]any{3600000, 7200000}, true, nil},
	"initial-cluster-size":          {[]any{1}, false, queueTypes},
	"max-age":                       {[]any{"1D", "2h"}, false, nil},
	"max-in-memory-bytes":           {[]any{1000}, true, queueTypes},
	"max-in-memory-length":          {[]any{10}, true, queueTypes},
	"max-length":                    {[]any{0, 10, 20}, true, nil},
	"max-length-bytes":              {[]any{1000000, 2000000}, true, nil},
	"message-ttl":                   {[]any{0, 1000, 2000}, true, nil},
	"overflow":                      {[]any{"drop-head", "reject-publish"}, true, nil},
	"queue-leader-locator":          {[]any{"balanced"}, false, queueTypes},
	"queue-master-locator":          {[]any{"client-local"}, false, queueTypes},
	"queue-mode":                    {[]any{"lazy"}, false, queueTypes},
	"queue-version":                 {[]any{2}, true, queueTypes},
	"stream-filter-size-bytes":      {[]any{32}, false, queueTypes},
	"stream-max-segment-size-bytes": {[]any{1000000}, false, queueTypes},
	"target-group-size":             {[]any{3}, true, queueTypes},
}

// policyRun makes the same changes at both brokers.
type policyRun struct {
	trivium, rabbitMQ harness.API
}

func (r policyRun) do(t *testing.T, method, path string, body any) {
	t.Helper()
	r.rabbitMQ.Must(t, method, path, body)
	r.trivium.Must(t, method, path, body)
}

// put sets a policy until the test ends. resource is "policies" or "operator-policies".
func (r policyRun) put(t *testing.T, resource, name string, policy object) {
	t.Helper()
	path := resource + "/choice/" + name
	t.Logf("%s: %v", path, policy)
	r.do(t, http.MethodPut, path, policy)
	t.Cleanup(func() { r.do(t, http.MethodDelete, path, nil) })
}

type queuePolicies struct {
	Name, Type string
	Policy     string
	Operator   string `json:"operator_policy"`
	Definition any    `json:"effective_policy_definition"` // RabbitMQ may give an empty one as an array
}

// effectivePolicies returns a line for each queue. With onlyActing it leaves out the keys that Trivium does not show.
func effectivePolicies(t *testing.T, api harness.API, onlyActing bool) string {
	var lines []string
	for _, q := range harness.Get[[]queuePolicies](t, api, "queues/choice") {
		definition, _ := q.Definition.(object)
		maps.DeleteFunc(definition, func(key string, _ any) bool {
			return onlyActing && slices.Contains(policyKeys[key].idleOn, q.Type)
		})
		lines = append(lines, fmt.Sprintf("\n%s (%s): %q %q %v", q.Name, q.Type, q.Policy, q.Operator, definition))
	}

	slices.Sort(lines)
	return fmt.Sprint(lines)
}

func (r policyRun) compare(t *testing.T) {
	t.Helper()
	got := effectivePolicies(t, r.trivium, false)
	wait.Equal(t, "RabbitMQ's policies to be those of Trivium", got, func() string {
		return effectivePolicies(t, r.rabbitMQ, true)
	})
}

// randomPolicy returns a policy with up to three keys.
func randomPolicy(random *rand.Rand, operator bool, priority int) object {
	keys := slices.DeleteFunc(slices.Sorted(maps.Keys(policyKeys)), func(key string) bool {
		return operator && !policyKeys[key].operator
	})
	definition := object{}
	for range 1 + random.IntN(3) {
		key := keys[random.IntN(len(keys))]
		values := policyKeys[key].values
		definition[key] = values[random.IntN(len(values))]
	}

	patterns := []string{".*", ".*", "^a", "^b", "quorum|stream", "classic$|default"}
	targets := []string{"queues", "queues", "queues", "classic_queues", "quorum_queues", "streams", "all", "all", "exchanges"}
	if operator {
		targets = targets[:6]
	}
	return object{
		"pattern":    patterns[random.IntN(len(patterns))],
		"apply-to":   targets[random.IntN(len(targets))],
		"priority":   priority,
		"definition": definition,
	}
}

// Each policy has a priority of its own, because RabbitMQ breaks ties arbitrarily.
func TestEffectivePoliciesMatchRabbitMQ(t *testing.T) {
	run := policyRun{rabbitMQ: startRabbitMQ(t).API(), trivium: harness.Start(t).API()}
	wait.For(t, "RabbitMQ to have booted", func() bool {
		return run.rabbitMQ.Status(t, http.MethodGet, "vhosts/%2F") == http.StatusOK
	})

	run.do(t, http.MethodPut, "vhosts/choice", object{"default_queue_type": "quorum"})
	run.do(t, http.MethodPut, "permissions/choice/guest", object{"configure": ".*", "write": ".*", "read": ".*"})
	run.do(t, http.MethodPut, "queues/choice/a.default", object{"durable": true})
	for _, queueType := range queueTypes {
		for _, prefix := range []string{"a.", "b."} {
			run.do(t, http.MethodPut, "queues/choice/"+prefix+queueType, object{
				"durable":   true,
				"arguments": object{"x-queue-type": queueType},
			})
		}
	}

	for _, name := range slices.Sorted(maps.Keys(policyKeys)) {
		t.Run("key="+name, func(t *testing.T) {
			key := policyKeys[name]
			policy := object{"pattern": ".*", "apply-to": "queues", "priority": 1, "definition": object{name: key.values[0]}}
			run.put(t, "policies", "next", object{"pattern": ".*", "definition": object{"max-length-bytes": 5000000}})
			run.put(t, "policies", "first", policy)
			if key.operator {
				run.put(t, "operator-policies", "first", policy)
			}

			run.compare(t)
		})
	}

	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			for i, priority := range random.Perm(1 + random.IntN(5)) {
				run.put(t, "policies", fmt.Sprint("p", i), randomPolicy(random, false, priority-1))
			}
			for i, priority := range random.Perm(random.IntN(4)) {
				run.put(t, "operator-policies", fmt.Sprint("o", i), randomPolicy(random, true, priority))
			}

			run.compare(t)
		})
	}
}

func TestExportedRetentionPoliciesMatchRabbitMQFormat(t *testing.T) {
	rabbitMQ, trivium := startRabbitMQ(t).API(), harness.Start(t).API()
	wait.For(t, "RabbitMQ to have booted", func() bool { return rabbitMQ.Status(t, http.MethodGet, "vhosts/%2F") == http.StatusOK })
	for _, kind := range []string{"policies", "operator-policies"} {
		trivium.Must(t, http.MethodPut, kind+"/%2F/only", `{"pattern":"^x$","definition":{"retention-bytes":9}}`)
		trivium.Must(t, http.MethodPut, kind+"/%2F/both", `{"pattern":"^x$","definition":{"retention-age":0,"max-length":9}}`)
	}
	for i, key := range []string{`"order-by":"key"`, `"data-group":1`, `"delayed-retry-type":"all"`, `"delayed-retry-min":1`} {
		path, body := fmt.Sprintf("policies/%%2F/own%d", i), `{"pattern":"^x$","definition":{`+key+`}}`
		rabbitMQ.Expect(t, http.StatusBadRequest, http.MethodPut, path, body)
		trivium.Must(t, http.MethodPut, path, body)
	}
	trivium.Must(t, http.MethodPut, "queues/%2F/readings", `{"durable":true}`)
	trivium.Must(t, http.MethodPut, "topics/%2F/readings/config", `{"config":{"retention.ms":9000}}`)

	rabbitMQ.Must(t, http.MethodPost, "definitions", trivium.Must(t, http.MethodGet, "definitions", nil))

	rabbitMQ.Expect(t, http.StatusOK, http.MethodGet, "operator-policies/%2F/both", nil)
}
