package cli

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// definition is an object of a definitions file.
type definition map[string]json.RawMessage

func (d definition) text(key string) (s string) {
	_ = json.Unmarshal(d[key], &s) // another type reads as empty
	return s
}

// definitionsFile is an export whose sections are decoded only to be edited.
type definitionsFile map[string]any

// list returns the objects of a section.
func (f definitionsFile) list(section string) []definition {
	if list, ok := f[section].([]definition); ok {
		return list
	}
	raw, _ := f[section].(json.RawMessage)
	list := []definition{}
	_ = json.Unmarshal(raw, &list) // a missing section is empty
	return list
}

// edit removes the objects of a section for which keep, which may change them, returns false.
func (f definitionsFile) edit(section string, keep func(definition) bool) {
	f[section] = slices.DeleteFunc(f.list(section), func(d definition) bool { return !keep(d) })
}

// identityKeys lists, by section, the fields that tell one object from another.
var identityKeys = map[string][]string{
	"users": {"name"}, "vhosts": {"name"}, "permissions": {"vhost", "user"}, "topic_permissions": {"vhost", "user", "exchange"},
	"policies": {"vhost", "name"}, "parameters": {"vhost", "component", "name"}, "queues": {"vhost", "name"}, "exchanges": {"vhost", "name"},
	"bindings": {"vhost", "source", "destination_type", "destination", "routing_key", "arguments"},
}

// contentKeys lists, by section, the fields that --overwrite replaces.
var contentKeys = map[string][]string{
	"users": {"password_hash"}, "permissions": {"configure", "write", "read"}, "topic_permissions": {"write", "read"},
	"policies": {"pattern", "definition"},
}

// limitKeys are the policy keys with which a queue discards messages.
var limitKeys = []string{"max-length", "max-length-bytes", "message-ttl", "expires", "max-age", "delivery-limit"}

// identity describes an object of a section. It is the same for the exports of both brokers.
func (d definition) identity(section string) string {
	keys, listed := identityKeys[section]
	if !listed {
		keys = []string{"vhost", "name"}
	}
	return section + " " + d.describe(keys)
}

// describe returns the given fields of an object, in a form that is the same for both brokers.
func (d definition) describe(keys []string) string {
	var parts []string
	for _, key := range keys {
		var value any
		_ = json.Unmarshal(d[key], &value) // a missing field is nil
		text, _ := json.Marshal(value)     // it sorts the keys of an object
		if !slices.Contains([]string{"null", "{}", "[]"}, string(text)) {
			parts = append(parts, key+"="+string(text))
		}
	}
	return strings.Join(parts, " ")
}

func exportDefinitions(c *client) (definitionsFile, error) {
	var sections map[string]json.RawMessage
	err := c.do(api.ExportDefinitions.Call(allTenants), &sections)
	file := definitionsFile{}
	for name, raw := range sections {
		file[name] = raw
	}
	return file, err
}

// importDefinitions copies RabbitMQ's definitions, and returns how many Trivium does not support.
// Unless overwrite is set, it leaves the objects that Trivium has as they are, because the clients that
// have switched may have changed them.
func (m *migration) importDefinitions(overwrite bool) (skipped int, err error) {
	file, err := exportDefinitions(m.source.api)
	if err != nil {
		return 0, fmt.Errorf("export the definitions of RabbitMQ: %w", err)
	}

	vhosts := slices.Clone(file.list("vhosts"))
	if !overwrite {
		if err := m.removeExisting(file, m.reportDifference); err != nil {
			return 0, err
		}
		if err := m.withholdLimits(file); err != nil {
			return 0, err
		}
	}
	if err := m.adapt(file, vhosts); err != nil {
		return 0, err
	}
	if !overwrite && m.resumed && !m.listNew(file) {
		return 0, nil
	}

	report, err := m.post(file)
	if err != nil {
		return 0, err
	}
	if err := m.a.printImportReport(report, m.dryRun, true); err != nil {
		return 0, err
	}

	var outcome struct{ Problems rawList }
	err = json.Unmarshal(report, &outcome)
	return len(outcome.Problems), err
}

// post imports what Trivium supports of a file, and returns the report.
func (m *migration) post(file definitionsFile) (report json.RawMessage, err error) {
	call, err := importCall(file, api.ImportRequest{DryRun: m.dryRun, SkipUnsupported: true})
	if err != nil {
		return nil, err
	}
	if err := m.c.doWithProgress(call, &report, newProgress("importing", objectCount)); err != nil {
		return nil, fmt.Errorf("import the definitions: %w", err)
	}
	return report, nil
}

// importExpired imports the queues again that have expired between their import and that of their shovels.
func (m *migration) importExpired() error {
	all, err := exportDefinitions(m.source.api)
	if err != nil {
		return fmt.Errorf("export the definitions of RabbitMQ: %w", err)
	}

	file := definitionsFile{"queues": all["queues"], "bindings": all["bindings"]}
	if err := m.removeExisting(file, func(string, definition, definition) {}); err != nil {
		return err
	}
	m.selectQueues(file)
	if len(file.list("queues")) == 0 {
		return nil
	}
	_, err = m.post(file)
	return err
}

// removeExisting removes the objects that Trivium has from an export, and calls found with both versions of
// each. A later run also removes the sections that hold no objects of clients, such as global parameters.
func (m *migration) removeExisting(file definitionsFile, found func(section string, theirs, ours definition)) error {
	own, err := exportDefinitions(m.c)
	if err != nil {
		return fmt.Errorf("export the definitions of Trivium: %w", err)
	}

	for section := range file {
		if _, listed := identityKeys[section]; !listed && (m.resumed || len(file.list(section)) == 0) {
			delete(file, section)
		}
	}

	for _, section := range slices.Sorted(maps.Keys(file)) {
		known := map[string]definition{}
		for _, d := range own.list(section) {
			known[d.identity(section)] = d
		}
		file.edit(section, func(d definition) bool {
			ours, exists := known[d.identity(section)]
			if exists {
				found(section, d, ours)
			}
			return !exists
		})
	}
	return nil
}

// reportDifference names an object that Trivium keeps although it differs from RabbitMQ's.
func (m *migration) reportDifference(section string, theirs, ours definition) {
	keys := contentKeys[section]
	selected := section != "users" && m.selects(theirs.text("vhost"))
	otherUser := section == "users" && theirs.text("name") != m.c.user
	if (selected || otherUser) && theirs.describe(keys) != ours.describe(keys) {
		m.printOnce("kept, although it differs at RabbitMQ: " + theirs.identity(section) + "; --overwrite replaces it")
	}
}

// printOnce prints a line unless this run has printed it.
func (m *migration) printOnce(line string) {
	if key := (queueName{vhost: line}); m.reported[key] == "" {
		m.report(key, line)
	}
}

// withholdLimits removes the policies that could discard messages of queues that are in use in Trivium. Such a
// policy may be missing because an operator has deleted it there.
func (m *migration) withholdLimits(file definitionsFile) error {
	if len(file.list("policies")) == 0 {
		return nil
	}

	var queues []sourceQueue
	if err := m.c.do(api.ListQueues.Call(allTenants).Columns("name", "vhost", "messages"), &queues); err != nil {
		return err
	}

	file.edit("policies", func(d definition) bool {
		var keys map[string]any
		_ = json.Unmarshal(d["definition"], &keys) // the import reports another type
		if !m.selects(d.text("vhost")) || !slices.ContainsFunc(limitKeys, func(key string) bool { return keys[key] != nil }) {
			return true
		}

		pattern, err := regexp.Compile(d.text("pattern"))
		i := slices.IndexFunc(queues, func(q sourceQueue) bool {
			inUse := q.VHost == d.text("vhost") && (m.resumed || q.Messages > 0)
			return inUse && (err != nil || pattern.MatchString(q.Name))
		})
		if i >= 0 {
			m.withheld = true
			m.printOnce(fmt.Sprintf("not imported, because it could discard messages of queue '%s': %s; --overwrite imports it", queues[i].Name, d.identity("policies")))
		}
		return i < 0
	})
	return nil
}

// selectQueues removes the queues and bindings that are not migrated.
func (m *migration) selectQueues(file definitionsFile) {
	file.edit("queues", func(d definition) bool { return m.selects(d.text("vhost")) && !isSubscription(d.text("name")) })
	file.edit("bindings", func(d definition) bool {
		return m.selects(d.text("vhost")) && (d.text("destination_type") != "queue" || !isSubscription(d.text("destination")))
	})
}

// listNew prints the objects of a file, and reports whether it has any.
func (m *migration) listNew(file definitionsFile) (found bool) {
	for _, section := range slices.Sorted(maps.Keys(identityKeys)) {
		for _, d := range file.list(section) {
			found = true
			m.printf("only at RabbitMQ: %s", d.identity(section))
		}
	}
	return found
}

// adapt changes an export so that importing it starts nothing and does not lock out the user. vhosts are
// all of RabbitMQ's.
func (m *migration) adapt(file definitionsFile, vhosts []definition) error {
	var own []struct{ VHost string }
	if err := m.c.do(api.ListUserPermissions.Call(api.UserPath{User: m.c.user}), &own); err != nil {
		return err
	}

	granted := map[string]bool{}
	for _, p := range own {
		granted[p.VHost] = true
	}

	selected := func(d definition) bool { return m.selects(d.text("vhost")) }
	file.edit("users", func(d definition) bool {
		if d.text("name") == m.c.user {
			m.printf("user '%s' keeps its password and tags, because it runs the migration", m.c.user)
		}
		return d.text("name") != m.c.user
	})

	file.edit("permissions", func(d definition) bool {
		granted[d.text("vhost")] = granted[d.text("vhost")] || d.text("user") == m.c.user
		return selected(d)
	})
	file.edit("vhosts", func(d definition) bool { return m.selects(d.text("name")) })
	for _, d := range vhosts {
		if name := d.text("name"); m.selects(name) && !granted[name] { // the shovels write as this user
			m.printf("user '%s' gets all permissions in tenant '%s'", m.c.user, name)
			user, _ := json.Marshal(m.c.user)
			all := json.RawMessage(`".*"`)
			file["permissions"] = append(file.list("permissions"), definition{"user": user, "vhost": d["name"], "configure": all, "write": all, "read": all})
		}
	}

	m.selectQueues(file)
	file.edit("parameters", func(d definition) bool {
		if d.text("component") == "shovel" && selected(d) && !strings.HasPrefix(d.text("name"), migrationPrefix) {
			m.printf("shovel '%s' in tenant '%s' is imported stopped; start it once RabbitMQ no longer runs it", d.text("name"), d.text("vhost"))
			d["stopped"] = json.RawMessage("true")
			return true
		}
		return selected(d) && d.text("component") != "shovel"
	})

	for _, section := range []string{"exchanges", "policies", "topic_permissions"} {
		file.edit(section, selected)
	}
	return nil
}
