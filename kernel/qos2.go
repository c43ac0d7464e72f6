package kernel

// QoS2Delivery is an outbound QoS 2 message bound to a session. No other consumer gets
// it until the session acks it or ends, even across reconnects and failovers.
type QoS2Delivery struct {
	QoS2ID
	// Received means that PUBREC arrived or the group was deleted. The packet ID stays in
	// use until PUBCOMP.
	Received bool

	Group     ShareGroupAddress // zero if the group was deleted
	Partition int32
	Offset    int64
}

// QoS2ID identifies an outbound QoS 2 delivery by packet ID and an increasing use count.
type QoS2ID struct {
	PacketID uint16
	Count    uint64
}

// QoS2Receiver is a Receiver that binds its deliveries to a session.
type QoS2Receiver interface {
	Receiver
	// Bound reports that deliveries are durably bound under these packet IDs, and Received
	// that their PUBREC is persisted. With an error the outcome is uncertain. Both run on
	// kernel goroutines, possibly after Leave, and must not block or call back. The slice
	// is reused.
	Bound(numbers []uint16, err error)
	Received(numbers []uint16, err error)
}

// RecordID is a record's partition and offset.
type RecordID struct {
	Partition int32
	Offset    int64
}
