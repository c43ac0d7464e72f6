package kernel

// Collector marks the queue in which a shovel collects the messages of an exchange or an MQTT filter, and says what
// feeds that queue. It is immutable.
type Collector struct {
	Shovel string // the catalog key of the shovel
	Feed
	// Mixed is set once Feed has changed. The queue may then hold messages that Feed does not select.
	Mixed bool
}

// Feed is the source of a Collector: either an Exchange with a binding Key, or an MQTT Filter.
type Feed struct {
	Exchange, Key string
	Filter        string
	// Kind says what a Filter gets from the queue or Kafka topic of its name: nothing if it is Filter, what an MQTT
	// subscriber gets if it is Linked, and also the records of writers without an MQTT permission if it is Plain.
	Kind TopicKind
}

// HeaderCollectedFrom names the topic of a record that was copied to a Collector as part of a Kafka batch. The broker
// adds it as the last header, so a producer cannot forge it.
const HeaderCollectedFrom = HeaderReserved + "collected-from"

// IsCollector reports whether the topic is the queue of a Collector.
func (t *Topic) IsCollector() bool { return t.Collector != nil }

// CollectsFilter reports whether the topic is the queue of a Collector with an MQTT filter. Such a queue behaves like a
// shared subscription: it cannot be published to by its name, and never refuses a publisher.
func (t *Topic) CollectsFilter() bool { return t.IsCollector() && t.Collector.Filter != "" }
