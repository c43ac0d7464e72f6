package config

// Memory limits the memory of the process and its buffers. A zero buffer limit is derived
// from the process limit; see WithDefaults.
type Memory struct {
	Limit         Bytes `key:"limit" default:"0" about:"memory limit of the process; publishes are refused above 70% of it; 0 = GOMEMLIMIT, or 3/4 of the machine's or cgroup's memory"`
	InFlight      Bytes `key:"in_flight" default:"0" about:"memory per store for publishes that are not yet committed; above it publishers are slowed down; 0 = 1/32 of memory.limit, at most 16MiB"`
	Volatile      Bytes `key:"volatile" default:"0" about:"memory for the messages of non-durable and exclusive queues, which move to disk at half of it; 0 = 1/8 of memory.limit, at most 64MiB"`
	Cache         Bytes `key:"cache" default:"0" about:"memory for log records that are not yet flushed to segment files; 0 = 1/8 of memory.limit, at most 64MiB"`
	Retained      Bytes `key:"retained" default:"0" about:"memory for caching small MQTT retained messages; 0 = 1/16 of memory.limit, at most 64MiB"`
	AMQPOut       Bytes `key:"amqp_out" default:"0" about:"memory for the send buffers of all AMQP connections; 0 = 1/8 of memory.limit, at most 256MiB"`
	AMQPIn        Bytes `key:"amqp_in" default:"0" about:"memory for partially received or blocked AMQP publishes; 0 = 1/8 of memory.limit, at most 512MiB"`
	MQTTOut       Bytes `key:"mqtt_out" default:"0" about:"memory for the send buffers of all MQTT connections; 0 = 1/8 of memory.limit, at most 256MiB"`
	MQTTIn        Bytes `key:"mqtt_in" default:"0" about:"memory for partially received MQTT packets larger than 64KiB; 0 = 1/8 of memory.limit, at most 256MiB"`
	KafkaRequests Bytes `key:"kafka_requests" default:"0" about:"memory for Kafka requests larger than 1MiB, raised to 100MiB if lower; 0 = 1/8 of memory.limit, at most 256MiB"`
	KafkaFetches  Bytes `key:"kafka_fetches" default:"0" about:"memory for Kafka fetch responses; 0 = 1/8 of memory.limit, at most 256MiB"`
	HTTP          Bytes `key:"http" default:"0" about:"memory for HTTP requests and responses, raised to 64MiB if lower; 0 = 1/4 of memory.limit, at most 256MiB"`
}

// minMemory is the lowest usable value of memory.limit.
const minMemory = 64 << 20

func (m *Memory) check(p *problems) {
	if m.Limit > 0 && m.Limit < minMemory {
		p.add("memory.limit", "must be at least 64MiB")
	}
}

// WithDefaults replaces each zero buffer limit by its fraction of limit, the process's
// memory limit in bytes. If limit is 0, each buffer gets its maximum default.
func (m Memory) WithDefaults(limit int64) Memory {
	const mib = 1 << 20
	for _, s := range []struct {
		v       *Bytes
		ceiling Bytes
		divisor int64
	}{
		{&m.InFlight, 16 * mib, 32}, {&m.Volatile, 64 * mib, 8}, {&m.Cache, 64 * mib, 8}, {&m.Retained, 64 * mib, 16},
		{&m.AMQPOut, 256 * mib, 8}, {&m.AMQPIn, 512 * mib, 8}, {&m.MQTTOut, 256 * mib, 8}, {&m.MQTTIn, 256 * mib, 8},
		{&m.KafkaRequests, 256 * mib, 8}, {&m.KafkaFetches, 256 * mib, 8}, {&m.HTTP, 256 * mib, 4},
	} {
		if *s.v > 0 {
			continue
		}
		*s.v = s.ceiling
		if limit > 0 {
			*s.v = min(s.ceiling, Bytes(limit/s.divisor))
		}
	}
	return m
}

// Disk configures the disk alarm for the volume of the data directory.
type Disk struct {
	Low Bytes `key:"low" default:"192MiB" min:"1MiB" about:"free disk space below which publishes are refused; capped at a quarter of the volume"`
}
