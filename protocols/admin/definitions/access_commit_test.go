package definitions

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/seeds"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// statesOfApply applies a file with pruning, and returns every state of the catalog from before to after.
func statesOfApply(t *testing.T, b *Cluster, text string) []*catalog.State {
	t.Helper()
	var mu sync.Mutex
	states := []*catalog.State{b.View.State()}
	defer b.View.Watch(func(_, after *catalog.State, _ []catalog.Op) {
		mu.Lock()
		defer mu.Unlock()
		states = append(states, after)
	})()

	applyText(t, b, text, PruneKinds...)

	mu.Lock()
	defer mu.Unlock()
	return append(slices.Clone(states), b.View.State())
}

var (
	someTenants = []string{"/", "shop"}
	someRoles   = []string{"r1", "r2", "r3"}
	someUsers   = []string{"u1", "u2", "u3", "u4"}
	someNames   = []string{"a", "b", "c"}
)

const someDevice = "ext:ca:pump"

// accessGenerator makes random files of roles, users and rights.
type accessGenerator struct{ *rand.Rand }

func (g accessGenerator) one(list ...string) string { return list[g.IntN(len(list))] }

func (g accessGenerator) some(list ...string) []string {
	return slices.DeleteFunc(append([]string{}, list...), func(string) bool { return g.IntN(5) < 2 })
}

func (g accessGenerator) pattern() string { return g.one("", ".*", "^a", "^b|amq", "a|c") }

func (g accessGenerator) rule(tenant string) api.RolePermission {
	r := api.RolePermission{VHost: tenant, Write: g.pattern(), Read: g.pattern(), MQTT: []api.MQTTRule{}, ACLs: []api.ACL{}}
	for _, name := range g.some(someNames...) {
		effect := g.one("allow", "allow", "deny")
		r.MQTT = append(r.MQTT, api.MQTTRule{Effect: effect, Access: g.one("read", "write"), Filter: name + "/#"})
	}
	for _, name := range g.some(someNames...) {
		effect := g.one("allow", "deny")
		r.ACLs = append(r.ACLs, api.ACL{Effect: effect, Access: g.one("read", "write"), Resource: "queue", Name: name})
	}
	return r
}

func (g accessGenerator) file() string {
	file := map[string][]any{"queues": {fields{"vhost": "/", "name": "q"}}}
	add := func(section string, v any) { file[section] = append(file[section], v) }
	roles, users := g.some(someRoles...), g.some(someUsers...)

	for _, name := range roles {
		add("roles", api.RoleDefinition{
			Name:        name,
			Tags:        g.some(kernel.TagMonitoring),
			Permissions: []api.RolePermission{g.rule(g.one("/", "shop", "*"))},
		})
	}
	for _, name := range users {
		add("users", fields{"name": name, "roles": g.some(roles...), "tags": g.one("", "", "monitoring", "administrator")})
	}
	if g.IntN(20) == 0 {
		add("revoked_identities", Revocation{someDevice})
	}
	if len(users) > 0 {
		add("bindings", fields{
			"vhost":            "/",
			"source":           "amq.topic",
			"destination":      "q",
			"destination_type": "queue",
			"routing_key":      g.one(someNames...) + "/#",
			"user":             g.one(users...),
		})
	}

	for _, tenant := range someTenants {
		add("vhosts", fields{"name": tenant})
		for _, user := range g.some(users...) {
			add("permissions", api.Permission{User: user, VHost: tenant, Configure: "", Write: g.pattern(), Read: g.pattern()})
		}
		for _, user := range g.some(users...) {
			add("topic_permissions", api.TopicPermission{
				User:     user,
				VHost:    tenant,
				Exchange: kernel.ExchangeTopic,
				Write:    g.pattern(),
				Read:     g.pattern(),
			})
		}
		for _, user := range g.some(append(g.some(users...), kernel.AnyUser, someDevice)...) {
			rule := g.rule(tenant)
			add("mqtt_permissions", MQTTPermission{user, tenant, rule.MQTT})
			add("acls", UserACLs{user, tenant, rule.ACLs})
		}
	}
	return jsonText(file)
}

// answersOf returns what the generator's users may do.
func answersOf(state *catalog.State) map[string]bool {
	dir := access.NewDirectory(state, nil)
	identities := []kernel.Identity{{User: someDevice, Grant: &kernel.Grant{Roles: someRoles[:2], Tenants: someTenants}}}
	for _, user := range someUsers {
		identities = append(identities, kernel.Identity{User: user})
	}

	answers := map[string]bool{}
	for _, id := range identities {
		answers[id.User+" monitors"] = slices.Contains(dir.Tags(id), kernel.TagMonitoring)
		answers[id.User+" administers"] = dir.IsAdministrator(id.User)
		for _, id.Tenant = range someTenants {
			r := dir.RightsOf(id, "")
			answers[id.User+" enters "+id.Tenant] = r != nil
			for _, name := range someNames {
				for _, act := range []kernel.Action{kernel.Read, kernel.Write} {
					question := fmt.Sprintf("%s in %s: %s on %s", id.User, id.Tenant, act, name)
					answers[question] = r.Log(act.Operation(), name).Allowed
					answers[question+"/1"] = r.MQTT(act, name+"/1").Allowed
				}
			}
		}
	}
	return answers
}

func TestEveryStateOfApplyGivesTheAnswersOnWhichBothFilesAgree(t *testing.T) {
	slow.Skip(t)
	seeds.Each(t, 4, func(t *testing.T, random *rand.Rand) {
		b := openCluster(t)
		for range 25 {
			file := accessGenerator{random}.file()

			states := statesOfApply(t, b, file)

			before, after := answersOf(states[0]), answersOf(states[len(states)-1])
			for i, state := range states {
				for question, got := range answersOf(state) {
					if got != before[question] && got != after[question] {
						t.Fatalf("%s after commit %d: got %t, want %t; the file is %s", question, i, got, !got, file)
					}
				}
			}
		}
	})
}

// fleetFile returns a file of devices, each of which has an MQTT rule and a denial below a prefix.
func fleetFile(devices int, prefix string) string {
	var users, rules []any
	for i := range devices {
		name := fmt.Sprint("d", i)
		users = append(users, fields{"name": name})
		rules = append(rules, MQTTPermission{name, "/", []api.MQTTRule{
			{Effect: "allow", Access: "write", Filter: prefix + "/#"},
			{Effect: "deny", Access: "write", Filter: prefix + "/keys"},
		}})
	}
	return jsonText(fields{"users": users, "mqtt_permissions": rules})
}

func TestNewUsersComeInBatchesButALargeChangeOfThemIsRefused(t *testing.T) {
	slow.Skip(t)
	const devices = 8000
	long := strings.Repeat("x", maxAccessBytes/devices/2)
	b := openCluster(t)

	for _, state := range statesOfApply(t, b, fleetFile(devices, "a"+long)) {
		state.Users(func(u *kernel.User) {
			if _, ok := state.RuleSet("/", u.Name); !ok && u.Name != "guest" {
				t.Fatalf("user %s in revision %d: got no rules, want them with the user", u.Name, state.Revision())
			}
		})
	}

	err := compareText(t, b, fleetFile(devices, "b"+long)).Refusal()
	if err == nil || !strings.Contains(err.Error(), "fewer users at a time") {
		t.Errorf("changing all devices: got %v, want a refusal with advice", err)
	}
}

func BenchmarkLargestAccessCommit(b *testing.B) {
	const devices = 38_000
	for name, file := range map[string]string{"change": fleetFile(devices, "new"), "prune": "vhosts: [{name: /}]"} {
		b.Run(name, func(b *testing.B) {
			cluster := openCluster(b)
			for b.Loop() {
				b.StopTimer()
				applyText(b, cluster, fleetFile(devices, "old"))
				changes := compareText(b, cluster, file, "users")
				b.StartTimer()

				brokertest.Must(b, changes.Apply(b.Context(), Importer{Connect: connectTo(cluster)}))
			}
		})
	}
}

// ownedObjects is a file in which USER owns a binding, a route and a shovel that are named after VERSION, and an exchange log.
const ownedObjects = `
users: [{name: USER}]
permissions: [{vhost: /, user: USER, configure: ".*", write: ".*", read: ".*"}]
mqtt_permissions: [{vhost: /, user: USER, rules: [{effect: deny, access: readwrite, filter: VERSION/keys}]}]
queues: [{vhost: /, name: q}, {vhost: /, name: out}]
topics: [{vhost: /, name: events}]
exchange_logs: [{vhost: /, exchange: amq.direct, topic: events, user: USER}]
bindings: [{vhost: /, source: amq.topic, destination: q, destination_type: queue, routing_key: "VERSION/#", user: USER}]
routes: [{vhost: /, name: VERSION, topic: events, template: "VERSION/{key}", user: USER}]
parameters:
- {vhost: /, component: shovel, name: VERSION, user: USER,
   value: {src-uri: "amqp://", src-queue: q, dest-uri: "amqp://", dest-queue: out}}`

func TestReplacementExistsFirstAndNoPrunedBindingGetsNewRights(t *testing.T) {
	for _, nextUser := range []string{"ann", "bob"} {
		b := openCluster(t)
		applyText(t, b, strings.NewReplacer("USER", "ann", "VERSION", "v1").Replace(ownedObjects))

		states := statesOfApply(t, b, strings.NewReplacer("USER", nextUser, "VERSION", "v2").Replace(ownedObjects))

		for i, state := range states {
			dir := access.NewDirectory(state, nil)
			check := func(what string, ok bool) {
				if !ok {
					t.Errorf("from ann to %s, after commit %d, %s: got false, want true", nextUser, i, what)
				}
			}

			hasBinding, hasRoute := false, false
			state.BindingsTo("/", "q", false, func(v *catalog.Binding) {
				hasBinding = true
				routesKeys := v.Key == "v1/#" && dir.Author(v.Author, "/").Message("v1/keys", false).Allowed
				check("the old binding is restricted", !routesKeys)
			})
			state.ShareGroups(func(g *catalog.ShareGroup) {
				if r := g.Route; r != nil {
					rights := dir.OwnerRights(r.Owner, "/", "")
					hasRoute = hasRoute || rights != nil || r.Name == "v2"
					check("the new route is restricted", r.Name != "v2" || !rights.MQTT(kernel.Write, r.Name+"/keys").Allowed)
				}
			})
			check("a binding and a route exist", hasBinding && hasRoute)

			_, hasOldShovel := state.Value(topology.ShovelKey("/", "v1"))
			check("the old shovel stays", hasOldShovel)

			l, _ := state.ExchangeLog("/", "amq.direct")
			check("the log stores", dir.OwnerRights(l.Owner, "/", "").ExchangeLog(l.Exchange, l.Topic).Allowed)
		}
	}
}

func TestPlanWarnsOfUnlistedShovelsAndRoutes(t *testing.T) {
	const sameSource, otherRights = "has the same source as", "the rights of its owner 'ann' change"
	b := openCluster(t)
	first := strings.NewReplacer("USER", "ann", "VERSION", "v1").Replace(ownedObjects)
	applyText(t, b, first)
	renamed := strings.ReplaceAll(first, "name: v1", "name: v2")
	without, _, _ := strings.Cut(first, "routes:")

	for _, c := range []struct {
		file                    string
		sameSource, otherRights int
	}{
		{renamed, 2, 0},
		{without, 0, 0},
		{strings.ReplaceAll(without, "v1/keys", "v2/keys"), 0, 2},
		{strings.ReplaceAll(first, "v1/keys", "v2/keys"), 0, 0},
	} {
		got := jsonText(compareText(t, b, c.file).Warnings)

		if strings.Count(got, sameSource) != c.sameSource || strings.Count(got, otherRights) != c.otherRights {
			t.Errorf("warnings: got %s, want %d of a source and %d of rights; the file is %s", got, c.sameSource, c.otherRights, c.file)
		}
	}
}

// collectingObjects is a file with an exchange log and a shovel that belong to USER and are named after it.
const collectingObjects = `
users: [{name: USER}]
permissions: [{vhost: /, user: USER, configure: ".*", write: ".*", read: ".*"}]
queues: [{vhost: /, name: out}]
exchange_logs: [{vhost: /, exchange: amq.direct, topic: USER.log, user: USER}]
parameters:
- {vhost: /, component: shovel, name: USER, user: USER,
   value: {src-uri: "amqp://", src-exchange: amq.direct, src-exchange-key: k, dest-uri: "amqp://", dest-queue: out}}`

func TestNewShovelCollectsBeforeASparedOneStops(t *testing.T) {
	b := openCluster(t)
	applyText(t, b, strings.ReplaceAll(collectingObjects, "USER", "ann"))
	defer b.View.Watch(func(_, state *catalog.State, _ []catalog.Op) {
		_, hasOldOwner := state.User("ann")
		if _, collects := state.Topic("/", kernel.Plain, access.ShovelPrefix+"bob"); !hasOldOwner && !collects {
			t.Errorf("revision %d: got neither the old owner nor the new queue, want one of them", state.Revision())
		}
	})()

	applyText(t, b, strings.ReplaceAll(collectingObjects, "USER", "bob"), "users")
}

func TestRenamedShovelAndMovedLogCollectInEveryState(t *testing.T) {
	b := openCluster(t)
	applyText(t, b, strings.ReplaceAll(collectingObjects, "USER", "ann"))

	var author kernel.Owner
	for i, state := range statesOfApply(t, b, strings.ReplaceAll(collectingObjects, "USER", "bob")) {
		collects := false
		for _, name := range []string{"ann", "bob"} {
			state.BindingsTo("/", access.ShovelPrefix+name, false, func(v *catalog.Binding) {
				collects = true
				author = v.Author
			})
		}

		l, _ := state.ExchangeLog("/", "amq.direct")
		if logs := topology.ExchangeLogRights(access.NewDirectory(state, nil), l) != nil; !collects || !logs {
			t.Errorf("after commit %d: got collects = %t and logs = %t, want both", i, collects, logs)
		}
	}

	if want := kernel.NewOwner("bob"); author != want {
		t.Errorf("author of the shovel's binding: got %v, want %v", author, want)
	}
}
