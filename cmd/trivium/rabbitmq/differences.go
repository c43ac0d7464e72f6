package rabbitmq

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// statisticsWait is how long to wait for RabbitMQ's management API, which reports the policy of a queue 5 s late.
const statisticsWait = 7 * time.Second

// compareDefinitions compares a file with Trivium.
func (m *migration) compareDefinitions(file definitionsFile) (*api.DefinitionsComparison, error) {
	text, err := json.Marshal(file)
	if err != nil {
		return nil, fmt.Errorf("encode the definitions: %w", err)
	}
	comparison, err := m.c.Compare(api.DiffRequest{Body: text}, true)
	if err != nil {
		return nil, fmt.Errorf("compare the definitions: %w", err)
	}
	return comparison, nil
}

// differences returns a line about each difference between the brokers that keeps the migration from being complete.
// Objects that only Trivium has are printed, and do not count. With --accept-differences, the differences are printed
// too, and none is returned.
func (m *migration) differences() (lines []string, err error) {
	file, err := m.sourceDefinitions()
	if err != nil {
		return nil, err
	}
	for _, section := range []string{
		"topics", "routes", "roles", "exchange_logs", "mqtt_permissions", "acls", "topic_permissions",
	} {
		// Add the section even if it is empty. A comparison lists Trivium's extra objects only for the sections that
		// the file has.
		file[section] = file.list(section)
	}

	comparison, err := m.compareDefinitions(file)
	if err != nil {
		return nil, err
	}

	ownPolicies := map[queueName]bool{}
	for _, u := range comparison.Unlisted {
		if strings.HasSuffix(u.Kind, "policy") {
			ownPolicies[queueName{u.VHost, u.Name}] = true
		}
		if !m.isOwnObject(&u) {
			m.printOnce("only in Trivium: " + u.Object())
		}
	}

	for _, change := range comparison.Changes {
		if line := m.describeChange(&change); line != "" {
			lines = append(lines, line)
		}
	}
	if !m.DryRun { // a dry run has imported neither queues nor policies
		policies, err := m.awaitEqualPolicies(ownPolicies)
		if err != nil {
			return nil, err
		}
		lines = append(lines, policies...)
	}

	if !m.AcceptDifferences {
		return lines, nil
	}
	for _, line := range lines {
		m.accepted = true
		m.printf("accepted: %s", line)
	}
	return nil, nil
}

// isOwnObject reports whether an object that only Trivium has is expected there, because the migration itself needs the
// object, or because it is a tenant that --tenant does not select.
func (m *migration) isOwnObject(u *api.UnlistedObject) bool {
	switch u.Kind {
	case "user", "permission":
		return u.Name == m.c.User
	case "vhost":
		return !m.selects(u.Name)
	case "shovel":
		return strings.HasPrefix(u.Name, migrationPrefix)
	}
	return strings.HasPrefix(u.Name, shovel.DeadLetterPrefix+migrationPrefix)
}

// describeChange returns the line about a change that would make Trivium match RabbitMQ, or "" if the change does not
// count as a difference. Owners and the fields paused and stopped do not count: RabbitMQ has neither owners nor paused
// queues, and the migration stops the shovels itself.
func (m *migration) describeChange(change *api.DefinitionsChange) string {
	switch {
	case m.DryRun && isImported(change):
		return ""
	case change.Action == api.ActionCreate:
		return change.Object() + " is missing in Trivium"
	}

	change.Differences = slices.DeleteFunc(change.Differences, func(d api.DefinitionsDifference) bool {
		return definitions.IsOfOwner(d) || d.Field == "paused" || d.Field == "stopped"
	})
	if len(change.Differences) == 0 {
		return ""
	}

	line := fmt.Sprintf("%s differs (Trivium -> RabbitMQ): %s", change.Object(), change.Summary())
	if !slices.Contains([]string{"queue", "exchange", "topic"}, change.Kind) {
		line += "; --overwrite replaces it"
	}
	return line
}

// awaitEqualPolicies returns a line about each queue whose effective policy differs between the brokers. While a policy
// differs or is unknown, it repeats the comparison for up to statisticsWait.
func (m *migration) awaitEqualPolicies(ownPolicies map[queueName]bool) ([]string, error) {
	for began := time.Now(); ; {
		found, err := m.comparePolicies(ownPolicies)
		if err != nil {
			return nil, err
		}

		if len(found.differing)+len(found.unknown) == 0 || time.Since(began) > statisticsWait {
			for _, line := range slices.Concat(found.added, found.unknown) {
				m.printOnce(line)
			}
			return found.differing, nil
		}
		if !wakeup.Sleep(m.c.Ctx, migrationInterval) {
			return nil, m.c.Ctx.Err()
		}
	}
}

// policyDifferences has a line about each queue whose effective policy is not known to be the same at both brokers.
type policyDifferences struct {
	differing []string
	added     []string // a policy that only Trivium has adds keys
	unknown   []string // RabbitMQ has policies, but no statistics of the queue
}

func (m *migration) comparePolicies(ownPolicies map[queueName]bool) (found policyDifferences, err error) {
	theirs, err := m.source.queues()
	if err != nil {
		return found, err
	}

	var list []sourceQueue
	call := api.ListQueues.Call(api.TenantPath{}).Columns("name", "vhost",
		"type", "policy", "operator_policy", "effective_policy_definition")
	if err := m.c.Do(call, &list); err != nil {
		return found, err
	}
	ours := map[queueName]sourceQueue{}
	for _, q := range list {
		ours[queueName{q.VHost, q.Name}] = q
	}

	for _, q := range theirs {
		name := queueName{q.VHost, q.Name}
		own, exists := ours[name]
		if !exists || !m.selects(q.VHost) || q.Exclusive {
			continue
		}

		here, there := own.actingKeys(), q.actingKeys()
		keepsAll := !slices.ContainsFunc(slices.Collect(maps.Keys(there)), func(key string) bool {
			return here[key] != there[key]
		})
		hasOwnPolicy := ownPolicies[queueName{q.VHost, own.PolicyName}] || ownPolicies[queueName{q.VHost, own.OperatorPolicyName}]
		line := fmt.Sprintf("%s has the effective policy %s in Trivium, and %s at RabbitMQ",
			name, own.describePolicy(), q.describePolicy())
		switch {
		case q.Policy == nil && own.PolicyName+own.OperatorPolicyName != "":
			found.unknown = append(found.unknown,
				fmt.Sprintf("%s: RabbitMQ does not report its effective policy, which is therefore not compared", name))
		case maps.Equal(here, there):
		case keepsAll && hasOwnPolicy:
			found.added = append(found.added, "only in Trivium: "+line)
		default:
			found.differing = append(found.differing, line)
		}
	}
	return found, nil
}

// actingKeys returns the keys of a queue's effective policy that have an effect on the queue, with their values as
// JSON. RabbitMQ 3 also reports keys without an effect, such as ha-mode and the keys of other queue types.
func (q *sourceQueue) actingKeys() map[string]string {
	queueType, _ := kernel.ParseQueueType(q.Type) // an unknown type gives classic
	policy, _ := q.Policy.(map[string]any)
	keys := map[string]string{}
	for key, value := range policy {
		if queuesettings.Acts(kernel.Argument{Name: key, Value: value}, queueType) {
			text, _ := json.Marshal(value) // it was decoded from JSON
			keys[key] = string(text)
		}
	}
	return keys
}

// describePolicy returns the name of a queue's policy and the policy's keys that have an effect.
func (q *sourceQueue) describePolicy() string {
	keys := q.actingKeys()
	var parts []string
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		parts = append(parts, key+"="+keys[key])
	}
	return fmt.Sprintf("'%s' (%s)",
		cmp.Or(q.PolicyName, q.OperatorPolicyName, "none"), cmp.Or(strings.Join(parts, ", "), "no keys"))
}
