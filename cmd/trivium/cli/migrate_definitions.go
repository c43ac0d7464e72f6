package cli

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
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

// identity describes an object of a section. It is the same for the exports of both brokers.
func (d definition) identity(section string) string {
	var parts []string
	for _, key := range identityKeys[section] {
		var value any
		_ = json.Unmarshal(d[key], &value) // a missing field is nil
		text, _ := json.Marshal(value)     // it sorts the keys of an object
		if !slices.Contains([]string{"null", "{}", "[]"}, string(text)) {
			parts = append(parts, key+"="+string(text))
		}
	}
	return section + " " + strings.Join(parts, " ")
}

func exportDefinitions(c *client) (definitionsFile, error) {
	var sections map[string]json.RawMessage
	err := c.get("definitions", &sections)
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

	if !overwrite {
		if file, err = m.missing(file); err != nil {
			return 0, err
		}
	}
	if err := m.adapt(file); err != nil {
		return 0, err
	}
	if !overwrite && !m.listNew(file) {
		return 0, nil
	}

	var report json.RawMessage
	query := fmt.Sprintf("definitions?skip_unsupported=true&dry_run=%t", m.dryRun)
	if err := m.c.doWithProgress(http.MethodPost, query, file, &report, newProgress("importing", objectCount)); err != nil {
		return 0, fmt.Errorf("import the definitions: %w", err)
	}
	if err := m.a.printImportReport(report, m.dryRun, true); err != nil {
		return 0, err
	}

	var outcome struct{ Problems rawList }
	err = json.Unmarshal(report, &outcome)
	return len(outcome.Problems), err
}

// missing returns the objects of an export that Trivium lacks.
func (m *migration) missing(file definitionsFile) (definitionsFile, error) {
	own, err := exportDefinitions(m.c)
	if err != nil {
		return nil, fmt.Errorf("export the definitions of Trivium: %w", err)
	}

	result := definitionsFile{}
	for section := range identityKeys {
		known := map[string]bool{}
		for _, d := range own.list(section) {
			known[d.identity(section)] = true
		}
		result[section] = file[section]
		result.edit(section, func(d definition) bool { return !known[d.identity(section)] })
	}
	return result, nil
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

// adapt changes an export so that importing it starts nothing and does not lock out the user.
func (m *migration) adapt(file definitionsFile) error {
	var own []struct{ VHost string }
	if err := m.c.get(path("users", m.c.user, "permissions"), &own); err != nil {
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
	file.edit("vhosts", func(d definition) bool {
		if name := d.text("name"); m.selects(name) && !granted[name] { // the shovels write as this user
			m.printf("user '%s' gets all permissions in tenant '%s'", m.c.user, name)
			user, _ := json.Marshal(m.c.user)
			all := json.RawMessage(`".*"`)
			file["permissions"] = append(file.list("permissions"), definition{"user": user, "vhost": d["name"], "configure": all, "write": all, "read": all})
		}
		return m.selects(d.text("name"))
	})

	file.edit("queues", func(d definition) bool { return selected(d) && !isSubscription(d.text("name")) })
	file.edit("bindings", func(d definition) bool {
		return selected(d) && (d.text("destination_type") != "queue" || !isSubscription(d.text("destination")))
	})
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
