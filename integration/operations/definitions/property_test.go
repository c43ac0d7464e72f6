package definitions

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/seeds"
)

// plan is the response of the operations diff and apply.
type plan struct {
	Changes      []struct{ Action, Kind, Name, Risk, Impossible string }
	Unlisted     []struct{ Command string }
	Problems     []object
	Confirmation string
}

func (n node) post(operation string, file any) (p plan) {
	n.t.Helper()
	harness.Must(n.t, json.Unmarshal([]byte(n.API().Must(n.t, "POST", operation, file)), &p))
	return p
}

// generator makes random definitions of one tenant. A file takes most of its objects from the one before.
type generator struct {
	*rand.Rand
	tenant   string
	previous map[string]object // by section and name; nil for an object that was left out
	file     map[string][]object
}

func pick[T any](g *generator, values ...T) T { return values[g.IntN(len(values))] }

// put adds an object to the file, or leaves it out, and reports which. One object in three is new. Of a new object,
// the optional fields may be omitted.
func (g *generator) put(section, name string, required, optional object) bool {
	o, known := g.previous[section+name]
	if !known || g.IntN(3) == 0 {
		o = required
		for _, field := range slices.Sorted(maps.Keys(optional)) {
			if g.IntN(3) > 0 {
				o[field] = optional[field]
			}
		}
		if g.IntN(5) == 0 {
			o = nil
		}
	}

	g.previous[section+name] = o
	if o != nil {
		g.file[section] = append(g.file[section], o)
	}
	return o != nil
}

var queueNames = []string{"q0", "q1", "q2"}

// next returns the definitions after the given number of edits.
func (g *generator) next(edits int) map[string][]object {
	v := g.tenant
	g.file = map[string][]object{"vhosts": {{"name": v, "description": pick(g, "", "a", "b")}}}
	g.addAccess()

	for _, name := range []string{"p0", "p1", "p2"} {
		definition := pick(g, object{"max-length": g.IntN(8)},
			object{"dead-letter-exchange": "x"}, object{"retention-age": 60000})
		g.put("policies", name, object{
			"vhost":      v,
			"name":       name,
			"pattern":    pick(g, "^q0$", "^q[12]$", "^q", "^none$"),
			"definition": definition,
		},
			object{"priority": g.IntN(3), "apply-to": pick(g, "all", "queues")})
	}

	limit := object{"pattern": pick(g, "^q2$", "^none$"), "definition": object{"max-length": 3 + g.IntN(5)}}
	g.put("parameters", "cap", object{"vhost": v, "component": "operator_policy", "name": "cap", "value": limit}, nil)
	g.put("quotas", "", object{"vhost": v, "limits": object{pick(g, "max-connections", "max-queues"): 500 + g.IntN(3)}}, nil)

	hasTopic := g.put("topics", "t", object{"vhost": v, "name": "t"}, object{
		"partitions":      1 + edits,
		"retention_ms":    pick(g, -1, 3600000, 7200000),
		"retention_bytes": pick(g, 0, 1<<20),
		"config":          object{"cleanup.policy": pick(g, "delete", "compact,delete"), "segment.ms": 1000 + g.IntN(2)},
	})

	if hasTopic {
		g.put("routes", "r", object{
			"vhost":    v,
			"name":     "r",
			"topic":    "t",
			"user":     "guest",
			"template": pick(g, "a", "b"),
		}, object{"qos": g.IntN(2), "retain": g.IntN(2) == 0})
	}

	g.put("group_configs", "g", object{"vhost": v, "name": "g"}, object{"config": object{"share.delivery.count.limit": 2 + g.IntN(2)}})
	g.file["exchanges"] = []object{{"vhost": v, "name": "x", "type": "topic"}}
	g.put("exchange_logs", "x", object{"vhost": v, "exchange": "x"}, object{"topic": pick(g, "log0", "log1")})
	for i, name := range queueNames {
		queueType := []string{"classic", "quorum", "classic"}[i]
		if g.IntN(20) == 0 {
			queueType = "quorum"
		}
		if !g.put("queues", name, object{"vhost": v, "name": name}, object{
			"type":         queueType,
			"durable":      true,
			"paused":       g.IntN(4) == 0,
			"topic_config": pick(g, object{"retention.ms": 3600000}, object{"retention.bytes": 1 << 20}, object{"max.message.bytes": 5000}),
		}) {
			continue
		}

		binding := object{"vhost": v, "source": pick(g, "x", "amq.topic"), "destination": name, "destination_type": "queue"}
		g.put("bindings", name, binding, object{"routing_key": pick(g, "a.#", "a/+/b", "*"), "arguments": object{"n": g.IntN(2)}})
	}

	shovel := object{
		"src-uri":    "amqp://u:" + pick(g, "one", "two") + "@elsewhere.invalid",
		"src-queue":  pick(g, "a", "b"),
		"dest-queue": "moved",
	}
	g.put("parameters", "s", object{"vhost": v, "component": "shovel", "name": "s", "value": shovel, "stopped": true}, nil)
	return g.file
}

func (g *generator) addAccess() {
	v := g.tenant
	pattern := func() string { return pick(g, "", ".*", "^q0$") }
	acls := func() []object {
		return []object{
			{
				"effect":   pick(g, "allow", "deny"),
				"access":   pick(g, "read", "readwrite"),
				"resource": "queue",
				"name":     pick(g, queueNames...),
			},
			{"effect": "deny", "access": "write", "resource": "exchange", "name": "x"},
		}[:g.IntN(3)]
	}

	mqtt := func() []object {
		return []object{{"effect": pick(g, "allow", "deny"), "access": pick(g, "read", "write"), "filter": pick(g, "a/#", "b")}}
	}

	role := v + "-role"
	g.file["roles"] = []object{{
		"name":        role,
		"permissions": []object{{"vhost": v, "read": pattern(), "acls": acls(), "mqtt": mqtt()}},
	}}

	g.put("roles", "spare", object{
		"name":        v + "-spare",
		"permissions": []object{{"vhost": v, "write": pattern(), "acls": acls()}},
	}, nil)
	g.file["permissions"] = []object{{"vhost": v, "user": "guest", "configure": ".*", "write": ".*", "read": ".*"}}

	for _, user := range []string{v + "-u0", v + "-u1"} {
		hash := pick(g, "", "REDACTED", "c2FsdL7ekDhtRQzqi3e4IviIcGXk5avxMsL53M/Mf71Mul41")
		if !g.put("users", user, object{"name": user}, object{
			"password_hash": hash,
			"tags":          pick(g, "", "management"),
			"limits":        object{"max-connections": 5 + g.IntN(2)},
			"roles":         []string{role}[:g.IntN(2)],
		}) {
			continue
		}

		g.put("permissions", user, object{"vhost": v, "user": user}, object{
			"configure": pattern(),
			"write":     pattern(),
			"read":      pattern(),
		})

		g.put("topic_permissions", user, object{"vhost": v, "user": user, "exchange": "x"},
			object{"write": pattern(), "read": pattern()})
		g.put("acls", user, object{"vhost": v, "user": user, "rules": acls()}, nil)
		g.put("mqtt_permissions", user, object{"vhost": v, "user": user, "rules": mqtt()}, nil)
	}
}

// Each history edits a tenant of its own. The tenants of the earlier histories must stay as they are.
func TestApplyConvergesAndLosesOnlyAnnouncedMessages(t *testing.T) {
	b := start(t).Broker
	histories := 0
	seeds.Each(t, 8, func(t *testing.T, random *rand.Rand) {
		n := node{b, t}
		others := n.export()
		histories++
		g := &generator{Rand: random, tenant: fmt.Sprint("tenant", histories), previous: map[string]object{}}

		for edits := range 6 {
			kinds := strings.Split(strings.TrimPrefix(pruneAll, "--prune="), ",")
			kinds = slices.DeleteFunc(kinds, func(string) bool { return random.IntN(4) == 0 })
			n.checkEdit(g.tenant, "?prune="+strings.Join(kinds, ","), g.next(edits))
		}

		if left := n.post("definitions-diff", others); len(left.Changes) > 0 {
			t.Errorf("changes to restore the other tenants: got %+v, want none", left.Changes)
		}
	})
}

// checkEdit fills the queues, applies a file, and checks the outcome against the plan.
func (n node) checkEdit(tenant, query string, file map[string][]object) {
	t := n.t
	lengths := n.fillQueues(tenant)
	before := n.export()
	shown := n.post("definitions-diff"+query, file)
	if len(shown.Problems) > 0 {
		t.Fatalf("problems of %v: got %v, want none", file, shown.Problems)
	}

	risks, isPossible := "", true
	for _, change := range shown.Changes {
		risks += change.Risk + "\n"
		isPossible = isPossible && change.Impossible == ""
	}

	// Without a confirmation, a plan with a risk changes nothing. An impossible plan never does.
	if !isPossible || shown.Confirmation != "" {
		status, _ := n.API().Call(t, "POST", "definitions-apply"+query, file)
		if got := n.export(); status < http.StatusBadRequest || got != before {
			t.Fatalf("unconfirmed plan %+v: got status %d and the export\n%s\nwant a refusal and\n%s", shown, status, got, before)
		}
	}

	if !isPossible {
		return
	}

	n.post("definitions-apply"+query+"&confirmation="+shown.Confirmation, file)
	applied := n.export()
	if left := n.API().Must(t, "POST", "definitions-diff"+query, file); !strings.Contains(left, `"changes":[]`) {
		t.Fatalf("diff after applying %v: got %s, want no changes", file, left)
	}
	if again := n.post("definitions-apply"+query, file); len(again.Changes) > 0 || n.export() != applied {
		t.Fatalf("second apply: got %+v, want no changes", again.Changes)
	}

	for queue, want := range lengths {
		if got := length(t, n.channel(tenant), queue); got < want && !strings.Contains(risks, "'"+queue+"'") {
			t.Fatalf("messages in %s after the plan %+v: got %d, want %d", queue, shown.Changes, got, want)
		}
	}
}

// fillQueues publishes to the queues that exist, and returns their lengths.
func (n node) fillQueues(tenant string) map[string]int {
	lengths := map[string]int{}
	for _, queue := range queueNames {
		if n.API().Status(n.t, "GET", "queues/"+tenant+"/"+queue) == http.StatusOK {
			ch := n.channel(tenant)
			publish(n.t, ch, "", queue, 4)
			lengths[queue] = length(n.t, ch, queue)
		}
	}
	return lengths
}
