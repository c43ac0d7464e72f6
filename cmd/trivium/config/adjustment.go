package config

import "reflect"

// Adjustment describes a setting for which the node uses another value than the configured one.
type Adjustment struct {
	Setting    string // section.key
	Configured string
	Used       string
	Reason     string
}

// minHTTPMemory is the least memory with which the HTTP server works.
const minHTTPMemory Bytes = 64 << 20

// Adjustments returns the settings whose values are rounded or raised. It covers only the adjustments that do not
// depend on the machine.
func (l *Loaded) Adjustments() (list []Adjustment) {
	c := &l.Config
	adjust := func(setting string, used any, reason string) {
		list = append(list, Adjustment{
			Setting:    setting,
			Configured: l.byName[setting].Value(),
			Used:       format(reflect.ValueOf(used)),
			Reason:     reason,
		})
	}

	if c.Memory.HTTP > 0 && c.Memory.HTTP < minHTTPMemory {
		adjust("memory.http", minHTTPMemory, "the largest request needs that much")
	}
	if rounded := c.Audit.MaxSize >> 20 << 20; rounded != c.Audit.MaxSize {
		adjust("audit.max_size", rounded, "the audit file is rotated at whole MiB")
	}
	if rounded := c.MQTT.sessionExpiry(); rounded != c.MQTT.MaxSessionExpiry {
		adjust("mqtt.max_session_expiry", rounded, "MQTT counts whole seconds")
	}
	return list
}
