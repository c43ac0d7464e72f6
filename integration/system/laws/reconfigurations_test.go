package laws

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// These features replace one configuration by another that delivers the same messages, so a state in between shows as a
// loss. They have MQTT topics and a queue of their own, where no limit can explain one. Each busy plan has one of them.
var reconfigurations = []feature{
	{name: "shovel edits", draw: drawShovelEdits},
	{name: "applied definitions", draw: drawAppliedDefinitions},
}

const (
	gaugeQueue  = "gauges"
	gaugeShovel = "shovel-of-gauges"

	changesPerReconfiguration = 3
)

var (
	// All the filters match the first key.
	gaugeKeys    = []string{"gauges/a/power", "gauges/b/power"}
	gaugeFilters = []pattern{
		{"gauges/#", gaugeKeys},
		{"gauges/+/power", gaugeKeys},
		{"gauges/a/+", gaugeKeys[:1]},
		{"gauges/a/power", gaugeKeys[:1]},
	}
)

// reconfigure adds the changes that feed the queue of gauges by one filter after another, and then a consumer.
func (g *generator) reconfigure(change func(filter pattern)) {
	g.setPolicy("unlimited", policy{gaugeQueue, 3, settings{"message-ttl": longTTL}})
	g.declare(gaugeQueue, "", nil, nil)

	for i, filter := range g.Perm(len(gaugeFilters))[:1+changesPerReconfiguration] {
		steps := len(g.plan.steps)
		change(gaugeFilters[filter])
		if i > 0 {
			g.addTraffic(steps, g.gaugeTraffic())
		}
	}

	c := g.consumption(gaugeQueue, admin, pick(g, amqp091, amqp091, amqp10))
	c.prefetch = 100
	c.habit = []disposition{accept}
	g.attach(c)
}

func (g *generator) gaugeTraffic() traffic {
	t := traffic{rounds: 30}
	for _, key := range []string{gaugeKeys[0], gaugeKeys[0], gaugeKeys[0], gaugeKeys[1]} {
		t.publications = append(t.publications, publication{
			node:     g.IntN(3),
			user:     admin,
			protocol: pick(g, mqtt5, mqtt3, amqp091, amqp10),
			to:       address{mqttExchange, key},
			count:    1 + g.IntN(2),
			qos:      1,
		})
	}
	return t
}

// feedOnly makes a filter the only link to a queue.
func (in *installation) feedOnly(queue string, filter pattern) {
	in.unlink(func(l *link) bool { return l.to == queue })
	in.link(admin, mqttExchange, filter, queue)
}

// drawShovelEdits changes the source of a shovel among MQTT filters and bindings, by command or by applying definitions.
func drawShovelEdits(g *generator) {
	const queue, target = "shovel." + gaugeShovel, "dest-queue=" + gaugeQueue
	g.reconfigure(func(filter pattern) {
		keys := "src-protocol=mqtt src-topic=" + filter.text
		if g.oneIn(4) {
			keys = "src-exchange=" + mqttExchange + " src-exchange-key=" + filter.text
		}
		edit := func(in *installation) {
			in.feedOnly(queue, filter)
			in.interruptions = append(in.interruptions, in.now)
		}

		switch {
		case !g.has([]string{gaugeShovel}):
			create := func(in *installation) *destination {
				in.feedOnly(queue, filter)
				return in.create(queueKind, queue)
			}
			g.shovel(gaugeShovel, source{keys: keys, needs: mqttExchange, queue: create}, target, address{key: gaugeQueue})
		case g.oneIn(3):
			g.apply(definitions{Parameters: []object{shovelObject(gaugeShovel, keys+" "+target)}}, edit, gaugeShovel)
		default:
			g.admin("shovel set "+gaugeShovel+" "+keys+" "+target, edit, gaugeShovel)
		}
	})
}

// appliedPrefix begins the names of the policies that applied definitions create and prune.
const appliedPrefix = "applied-"

// drawAppliedDefinitions replaces the binding of a queue. Every other change also adds a limit that would discard the
// queue's backlog, and an exemption with a higher priority. The next change prunes the limit, and ends the exemption.
func drawAppliedDefinitions(g *generator) {
	exemption := appliedPrefix + pick(g, "exemption", "override") // sorts before or after the limit
	hasLimit := g.oneIn(2)
	g.reconfigure(func(filter pattern) {
		policies := map[string]policy{}
		hasLimit = !hasLimit
		switch {
		case hasLimit:
			policies[appliedPrefix+"limit"] = policy{gaugeQueue, 4, settings{"max-length": 1}}
			policies[exemption] = policy{gaugeQueue, 5, settings{"message-ttl": longTTL}}
		case !g.oneIn(3):
			policies[exemption] = policy{"unused", 5, settings{"message-ttl": longTTL}}
		}

		file := definitions{Bindings: []object{bindingObject(filter, gaugeQueue)}}
		for _, name := range slices.Sorted(maps.Keys(policies)) {
			file.Policies = append(file.Policies, policyObject(name, policies[name]))
		}

		g.apply(file, func(in *installation) {
			in.feedOnly(gaugeQueue, filter)
			maps.DeleteFunc(in.policies, func(name string, _ policy) bool { return strings.HasPrefix(name, appliedPrefix) })
			maps.Copy(in.policies, policies)
			in.applyPolicies()
		}, gaugeQueue)
	})
}

// definitions are some sections of a definitions file.
type definitions struct {
	Queues     []object `json:"queues,omitempty"`
	Bindings   []object `json:"bindings,omitempty"`
	Policies   []object `json:"policies,omitempty"`
	Parameters []object `json:"parameters,omitempty"`
}

type object map[string]any

func bindingObject(filter pattern, queue string) object {
	return object{"vhost": "/", "source": mqttExchange, "destination": queue, "destination_type": "queue", "routing_key": filter.text}
}

func policyObject(name string, p policy) object {
	return object{
		"vhost":      "/",
		"name":       name,
		"pattern":    p.expression,
		"apply-to":   "queues",
		"priority":   p.priority,
		"definition": p.settings,
	}
}

// shovelObject returns the shovel that `shovel set` makes of some keys.
func shovelObject(name, keys string) object {
	value := object{}
	for word := range strings.FieldsSeq(keys) {
		key, setting, _ := strings.Cut(word, "=")
		value[key] = setting
	}
	return object{"vhost": "/", "component": "shovel", "name": name, "value": value}
}

// apply adds a step that applies definitions. It prunes the other bindings of the queue of gauges, and the policies of an
// earlier such step. For that, the file also lists that queue and all other policies, as an export has them.
func (g *generator) apply(changes definitions, effect func(*installation), needs ...string) {
	const name = "applied.json"
	s := adminStep("definitions apply " + name + " --prune bindings,policies --yes")
	listed, _ := json.Marshal(changes) // numbers and strings cannot fail
	s.command += fmt.Sprintf("  # %s, with the exported policies and queue %s", listed, gaugeQueue)
	s.needs = needs
	s.effect = effect

	runCommand := s.act
	s.act = func(r *run, s *step) outcome {
		var export definitions
		if err := r.get("definitions", &export); err != nil {
			return outcome{refused, err}
		}

		file := changes
		file.Queues = slices.DeleteFunc(export.Queues, func(o object) bool { return o["name"] != gaugeQueue })
		file.Policies = slices.Concat(changes.Policies, slices.DeleteFunc(export.Policies, func(o object) bool {
			return o["vhost"] != "/" || strings.HasPrefix(text(o["name"]), appliedPrefix)
		}))

		encoded, err := json.Marshal(file)
		harness.Must(r.t, err)
		harness.Must(r.t, os.WriteFile(filepath.Join(r.dir, name), encoded, 0o600))
		return runCommand(r, s)
	}
	g.add(s)
}
