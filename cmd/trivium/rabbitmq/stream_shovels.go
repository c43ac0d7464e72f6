package rabbitmq

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// keyMigrated is the key of a shovel's definition that holds a shovel.Migrated.
const keyMigrated = "src-migrated"

// adaptStreamShovels sets keyMigrated in the shovels of an export that read one of its streams, and says what they will do.
func (m *migration) adaptStreamShovels(file definitionsFile) error {
	streams := map[queueName]bool{}
	for _, q := range file.list("queues") {
		streams[queueName{q.text("vhost"), q.text("name")}] = q.text("type") == "stream"
	}

	parameters := file.list("parameters")
	for _, d := range parameters {
		if d.text("component") != definitions.ComponentShovel {
			continue
		}
		spec, err := definitions.ParseShovel(d.text("vhost"), d.text("name"), d["value"])
		if err != nil || !streams[queueName{spec.Source.Tenant, spec.Source.Queue}] { // the import reports an invalid shovel
			continue
		}

		choice, err := m.chooseForHistory(&spec)
		if err != nil {
			return err
		}
		if choice == "" {
			continue
		}

		var value definition
		_ = json.Unmarshal(d["value"], &value)       // ParseShovel has decoded it
		value[keyMigrated], _ = json.Marshal(choice) // a string
		d["value"], _ = json.Marshal(value)          // valid JSON only
		m.printOnce(describeChoice(&spec, choice))
	}

	file["parameters"] = parameters
	return nil
}

// chooseForHistory decides whether a shovel skips the copied history of its stream. A shovel that Trivium already has
// keeps its value, which may be empty, because the operator may have changed it.
func (m *migration) chooseForHistory(spec *shovel.Spec) (shovel.Migrated, error) {
	var stored struct{ Value definition }
	at := api.ObjectPath{VHost: spec.Tenant, Name: spec.Name}
	err := m.c.Do(api.GetShovelParameter.Call(api.GetShovelParameterRequest{ObjectPath: at}), &stored)
	if !apiclient.IsNotFound(err) {
		return shovel.Migrated(stored.Value.text(keyMigrated)), err
	}

	runs, hasStatus := m.runsAtSource(spec.Tenant, spec.Name)

	// Without a status, the definition decides: RabbitMQ never returns to the history for a shovel that starts at the end.
	start, _ := spec.Start() // ParseShovel has checked it
	if runs || (!hasStatus && start.Kind == kernel.AtEnd) {
		return shovel.SkipMigrated, nil
	}
	return shovel.RepeatMigrated, nil
}

// runsAtSource reports whether RabbitMQ says that a shovel runs, and whether it has a status for the shovel at all.
func (m *migration) runsAtSource(vhost, name string) (runs, hasStatus bool) {
	type status struct{ VHost, Name, State string }
	var list []status
	_ = m.source.api.Do(api.ListShovels.Call(api.TenantPath{}), &list) // it needs the plugin rabbitmq_shovel_management

	i := slices.IndexFunc(list, func(s status) bool { return s.VHost == vhost && s.Name == name })
	if i < 0 {
		return false, false
	}
	return list[i].State == "running" || list[i].State == "flow", true
}

// warnOfSkippedMessages names each shovel that skips the copied history although RabbitMQ does not report it as running.
// If it has ended there before the stream's last publisher, neither broker forwards the later messages. RabbitMQ keeps
// no position for a shovel, so only the operator can tell this from a shovel that was deleted at the right time.
func (m *migration) warnOfSkippedMessages() error {
	var own []struct {
		VHost, Name string
		Value       definition
	}
	if err := m.c.Do(api.ListShovelParameters.Call(api.TenantPath{}), &own); err != nil {
		return err
	}

	for _, s := range own {
		if !m.selects(s.VHost) || shovel.Migrated(s.Value.text(keyMigrated)) != shovel.SkipMigrated {
			continue
		}
		if runs, _ := m.runsAtSource(s.VHost, s.Name); runs {
			continue
		}

		m.printf("warning: RabbitMQ does not report shovel '%s' in tenant '%s' as running; if it ended there before the last message "+
			"of stream '%s', neither broker forwards the rest; to forward the whole stream again, "+
			"delete the shovel in Trivium, and create it with %s set to repeat",
			s.Name, s.VHost, s.Value.text("src-queue"), keyMigrated)
	}
	return nil
}

// startAdvice says when to start an imported shovel. One that skips the copied history shares no message with the shovel
// at RabbitMQ, and relies on that shovel to keep running.
func startAdvice(parameter definition) string {
	var value definition
	_ = json.Unmarshal(parameter["value"], &value) // the import reports an invalid shovel
	if shovel.Migrated(value.text(keyMigrated)) == shovel.SkipMigrated {
		return "start it when publishers switch to Trivium, and leave it running at RabbitMQ too"
	}
	return "start it once RabbitMQ no longer runs it"
}

func describeChoice(spec *shovel.Spec, choice shovel.Migrated) string {
	subject := fmt.Sprintf("shovel '%s' in tenant '%s'", spec.Name, spec.Tenant)
	if choice == shovel.SkipMigrated {
		return fmt.Sprintf("%s will skip the copied history of stream '%s', and forward what clients publish to Trivium; "+
			"keep it running at RabbitMQ until --finish has succeeded and it has forwarded the last message there", subject, spec.Source.Queue)
	}
	return fmt.Sprintf("warning: %s will repeat the copied history of stream '%s', because RabbitMQ did not report it as running; "+
		"to avoid that, set its %s to skip before you start it", subject, spec.Source.Queue, keyMigrated)
}
